# STOPS THE CLUSTER. The pods only wait, so that you can restore their volumes as docs/kubernetes.md says.
# To use it, add `maintenance` as the last of the components in ../kustomization.yaml.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - patch: |-
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: oarlock
      spec:
        template:
          spec:
            terminationGracePeriodSeconds: 1
            containers:
              - name: oarlock
                command: [sleep, infinity]
                args: null
                startupProbe: null
                livenessProbe: null
                readinessProbe: null
