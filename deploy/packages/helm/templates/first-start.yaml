{{- if .Values.firstStart -}}
# Lets pods without data found a cluster. Delete this ConfigMap when the cluster runs. From then on, a pod without data
# can only join with an invitation, so the pods found no second cluster even if all of them lose their volumes.
apiVersion: v1
kind: ConfigMap
metadata:
  name: oarlock-first-start
  # With Helm, no upgrade or rollback brings a hook of the installation back.
  annotations:
    helm.sh/hook: pre-install
data:
  # Each new cluster needs another token. Otherwise an earlier one's volume would stop it when it grows.
  OARLOCK_INITIAL_CLUSTER_TOKEN: oarlock-{{ randAlphaNum 12 }}
  OARLOCK_INITIAL_CLUSTER: >-
    {{- range $number := until (int .Values.replicas) }}
    oarlock-{{ $number }}=https://oarlock-{{ $number }}.members:2380{{ if lt (add1 $number) (int $.Values.replicas) }},{{ end }}
    {{- end }}
{{- end }}
