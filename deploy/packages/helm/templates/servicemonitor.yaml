{{- if .Values.serviceMonitor.enabled -}}
# Makes the Prometheus Operator scrape the members. It belongs in their namespace.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: oarlock
  {{- with .Values.serviceMonitor.labels }}
  labels:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  # The Service `members` has no labels. The relabeling below selects it by its name.
  selector: {}
  endpoints:
    - port: metrics
      interval: {{ .Values.serviceMonitor.interval }}
      relabelings:
        - {action: keep, sourceLabels: [__meta_kubernetes_service_name], regex: members}
        # With this name, the alert `no-answer` also fires for a cluster that has never answered.
        - {action: replace, targetLabel: job, replacement: oarlock}
    {{- if .Values.archiver.enabled }}
    - port: metrics
      interval: {{ .Values.serviceMonitor.interval }}
      relabelings:
        - {action: keep, sourceLabels: [__meta_kubernetes_service_name], regex: oarlock-archiver}
        # The alert `archiver-failing` looks for this name.
        - {action: replace, targetLabel: job, replacement: archiver}
    {{- end }}
{{- end }}
