{{/*
Parts that the members and the archiver share.

Names and selectors are those of release 0.4, whatever the Helm release is called: Kubernetes refuses to change them in a
StatefulSet, and the members' addresses and certificates contain them.
*/}}

{{/* Labels and annotations of a pod, from a list of the root and the application's name. */}}
{{- define "oarlock.podMetadata" -}}
labels:
  app.kubernetes.io/name: {{ last . }}
  app.kubernetes.io/part-of: oarlock
{{- with (first .).Values.podAnnotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Fields of a pod's spec. */}}
{{- define "oarlock.pod" -}}
automountServiceAccountToken: false
# The service's variables, such as OARLOCK_PORT, would look like settings.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
{{- if .Values.maintenance }}
# As a container's first process, `sleep` ignores SIGTERM.
terminationGracePeriodSeconds: 1
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $field, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ dict $field $value | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{/* Fields of a container. */}}
{{- define "oarlock.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{/* Affinity that prefers a node without a member. */}}
{{- define "oarlock.awayFromMembers" -}}
podAntiAffinity:
  preferredDuringSchedulingIgnoredDuringExecution:
    - weight: 100
      podAffinityTerm:
        topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels:
            app.kubernetes.io/name: oarlock
{{- end }}

{{/* A claim's spec, from a `storage` value. It is immutable, so nothing that a release changes may get into it. */}}
{{- define "oarlock.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests:
    storage: {{ .size }}
{{- end }}
