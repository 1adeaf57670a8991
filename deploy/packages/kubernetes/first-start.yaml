# Generated from deploy/packages/helm by deploy/packages/manifests.sh.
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
  OARLOCK_INITIAL_CLUSTER_TOKEN: oarlock-cluster
  OARLOCK_INITIAL_CLUSTER: >-
    oarlock-0=https://oarlock-0.members:2380,
    oarlock-1=https://oarlock-1.members:2380,
    oarlock-2=https://oarlock-2.members:2380
