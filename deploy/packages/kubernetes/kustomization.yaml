# Three members of Oarlock with TLS. docs/kubernetes.md has the commands. first-start.yaml is left out on purpose.
# Edit a copy of this folder, because `make packages` overwrites it.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: oarlock
resources:
  - namespace.yaml
  - services.yaml
  - statefulset.yaml
  - policies.yaml
# `zookeeper` serves ZooKeeper clients, too. `maintenance` stops the cluster for a restore. Their files say more.
# For cert-manager and the archiver, use the Helm chart, or `helm template`.
# components: [zookeeper]
# To scale, first invite or remove members, as the manual says.
# replicas: [{name: oarlock, count: 5}]
images:
  # Set newName to the image in your registry. To upgrade, set newTag, and apply this folder again.
  - name: oarlock
    newName: oarlock
    newTag: "@VERSION@"
