# Generated from deploy/packages/helm by deploy/packages/manifests.sh.
# Makes the Prometheus Operator scrape the members. It belongs in their namespace.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: oarlock
spec:
  # The Service `members` has no labels. The relabeling below selects it by its name.
  selector: {}
  endpoints:
    - port: metrics
      interval: 5s
      relabelings:
        - {action: keep, sourceLabels: [__meta_kubernetes_service_name], regex: members}
        # With this name, the alert `no-answer` also fires for a cluster that has never answered.
        - {action: replace, targetLabel: job, replacement: oarlock}
