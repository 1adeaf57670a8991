# Three members of Oarlock with TLS. docs/install.md has the commands. first-start.yaml is left out on purpose.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: oarlock
resources:
  - namespace.yaml
  - services.yaml
  - statefulset.yaml
  - policies.yaml
# Serves ZooKeeper clients, too:
# components: [zookeeper]
images:
  # Set newName to the image in your registry.
  - name: oarlock
    newName: oarlock
    newTag: "@VERSION@"
