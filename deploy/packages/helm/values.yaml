# The values of Oarlock's chart. docs/kubernetes.md has the commands.

image:
  # The image in your registry.
  repository: oarlock
  # Empty means the chart's version.
  tag: ""
  # Empty means Kubernetes' default.
  pullPolicy: ""
  # Names of Secrets with logins for the registry.
  pullSecrets: []

# Number of members, from 3 to 9. In a running cluster, first invite or remove members: see "Scale" in the manual.
replicas: 3

# Makes `helm install` create the ConfigMap oarlock-first-start, with which pods without data found a new cluster.
# Upgrades and rollbacks never create it. Tools that use `helm template`, such as Argo CD, create it each time, so turn
# this off there when the cluster runs.
firstStart: false

# STOPS THE CLUSTER. The pods only wait, so that you can restore their volumes with `kubectl exec`.
maintenance: false

# Further flags of oarlockd, without their dashes. null removes one, with --reset-then-reuse-values. A change restarts the
# members, one at a time.
settings:
  auto-compaction-retention: 24h

# Each member's volume. Kubernetes refuses to change these later: enlarge the PersistentVolumeClaims themselves.
storage:
  size: 10Gi
  # Empty means the default class.
  className: ""

# Members keep to the memory limit that you set here, or else to the request: see docs/sizing.md.
resources:
  requests: {cpu: 100m, memory: 1Gi}

# These apply to the members and the archiver.
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}

# Replaces the members' default, which prefers a node without another member.
affinity: {}
# For the members, whose pods have the label app.kubernetes.io/name=oarlock.
topologySpreadConstraints: []

# Gives the Services addresses of both IPv4 and IPv6, where Kubernetes has both. One family alone needs no value.
dualStack: false

networkPolicy:
  # Lets only members reach the peer port.
  enabled: true

zookeeper:
  # Serves ZooKeeper clients at oarlock.NAMESPACE.svc:2181, without TLS. The NetworkPolicy admits only namespaces with
  # the label oarlock-zookeeper=allowed.
  enabled: false

certManager:
  # Lets cert-manager issue and renew the certificates. Otherwise, you create the Secret oarlock-tls.
  enabled: false
  # The certificates also get the long names that end in this domain.
  clusterDomain: cluster.local
  # The issuer must put its CA into the Secrets as ca.crt, as one of the type CA does.
  issuerRef:
    name: ""
    kind: Issuer
    group: cert-manager.io

serviceMonitor:
  # Makes the Prometheus Operator scrape the members and the archiver.
  enabled: false
  # The labels by which your Prometheus selects ServiceMonitors.
  labels: {}
  interval: 5s

archiver:
  # Keeps a continuous backup on a volume of its own, as the user "archiver".
  enabled: false
  # How long each moment stays restorable.
  keep: 7d
  storage:
    size: 50Gi
    className: ""
  resources:
    requests: {cpu: 50m, memory: 128Mi}
