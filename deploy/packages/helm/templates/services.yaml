# Gives each pod a name, such as oarlock-0.members.
apiVersion: v1
kind: Service
metadata:
  name: members
spec:
  clusterIP: None
  {{- if .Values.dualStack }}
  ipFamilyPolicy: PreferDualStack
  {{- end }}
  # No member is ready before a majority has found each other.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: oarlock
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
    - {name: metrics, port: 2381, targetPort: metrics}
    {{- if .Values.zookeeper.enabled }}
    - {name: zookeeper, port: 2181, targetPort: zookeeper}
    {{- end }}
---
# The address for clients: https://oarlock.{{ .Release.Namespace }}.svc:2379
apiVersion: v1
kind: Service
metadata:
  name: oarlock
spec:
  {{- if .Values.dualStack }}
  ipFamilyPolicy: PreferDualStack
  {{- end }}
  selector:
    app.kubernetes.io/name: oarlock
  ports:
    - {name: client, port: 2379, targetPort: client}
    {{- if .Values.zookeeper.enabled }}
    - {name: zookeeper, port: 2181, targetPort: zookeeper}
    {{- end }}
