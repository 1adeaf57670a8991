# Opens ZooKeeper's port at oarlock.oarlock.svc:2181. To use it, add `components: [zookeeper]` to ../kustomization.yaml.
# The port has no TLS, so only pods in namespaces with the label oarlock-zookeeper=allowed can reach it.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: StatefulSet, name: oarlock}
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --zookeeper-listen=0.0.0.0:2181
      - op: add
        path: /spec/template/spec/containers/0/ports/-
        value: {name: zookeeper, containerPort: 2181}
  # Both services: a connection string may also list the pods, such as oarlock-0.members.oarlock.svc:2181.
  - target: {kind: Service, name: oarlock|members}
    patch: |-
      - op: add
        path: /spec/ports/-
        value: {name: zookeeper, port: 2181, targetPort: zookeeper}
  - target: {kind: NetworkPolicy, name: oarlock}
    patch: |-
      - op: add
        path: /spec/ingress/-
        value:
          from:
            - namespaceSelector:
                matchLabels:
                  oarlock-zookeeper: allowed
          ports:
            - port: zookeeper
