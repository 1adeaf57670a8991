# Generated from deploy/packages/helm by deploy/packages/manifests.sh.
# Only members reach the peer port. The client port requires a certificate, and the metrics port shows no data.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: oarlock
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: oarlock
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: oarlock
      ports:
        - port: peer
    - ports:
        - port: client
        - port: metrics
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: oarlock
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: oarlock
