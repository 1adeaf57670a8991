# Generated from deploy/packages/helm by deploy/packages/manifests.sh.
# Gives each pod a name, such as oarlock-0.members.
apiVersion: v1
kind: Service
metadata:
  name: members
spec:
  clusterIP: None
  # No member is ready before a majority has found each other.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: oarlock
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
    - {name: metrics, port: 2381, targetPort: metrics}
---
# The address for clients: https://oarlock.oarlock.svc:2379
apiVersion: v1
kind: Service
metadata:
  name: oarlock
spec:
  selector:
    app.kubernetes.io/name: oarlock
  ports:
    - {name: client, port: 2379, targetPort: client}
