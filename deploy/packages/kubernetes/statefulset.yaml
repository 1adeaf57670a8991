# Generated from deploy/packages/helm by deploy/packages/manifests.sh.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: oarlock
spec:
  replicas: 3
  serviceName: members
  # The first pod alone never becomes ready, so all start together. Updates still replace one pod at a time, but do not
  # wait for a lower pod that is down: apply changes only while all pods are ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: oarlock
  template:
    metadata:
      labels:
        app.kubernetes.io/name: oarlock
        app.kubernetes.io/part-of: oarlock
    spec:
      automountServiceAccountToken: false
      # The service's variables, such as OARLOCK_PORT, would look like settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: oarlock
      containers:
        - name: oarlock
          image: "oarlock:@VERSION@"
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          args:
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/oarlock/data
            # A member without data takes its invitation if there is one, and else the list in first-start.yaml. With
            # neither, it does not start.
            - --join-token-file=/etc/oarlock/invitations/$(POD_NAME)
            # 0.0.0.0 includes IPv6.
            - --listen-client-urls=https://0.0.0.0:2379
            - --advertise-client-urls=https://$(POD_NAME).members.$(POD_NAMESPACE).svc:2379
            - --listen-peer-urls=https://0.0.0.0:2380
            - --initial-advertise-peer-urls=https://$(POD_NAME).members:2380
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --cert-file=/etc/oarlock/tls/member-$(POD_NAME).crt
            - --key-file=/etc/oarlock/tls/member-$(POD_NAME).key
            - --trusted-ca-file=/etc/oarlock/tls/ca.crt
            - --client-cert-auth
            - --peer-cert-file=/etc/oarlock/tls/member-$(POD_NAME).crt
            - --peer-key-file=/etc/oarlock/tls/member-$(POD_NAME).key
            - --peer-trusted-ca-file=/etc/oarlock/tls/ca.crt
            - "--auto-compaction-retention=24h"
          # A member that joins or reads a long log needs time before it answers.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
          envFrom:
            - configMapRef:
                name: oarlock-first-start
                optional: true
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # Without a limit, the member would plan with the node's memory, and be evicted for exceeding its request.
            - name: OARLOCK_MEMORY_LIMIT_BYTES
              valueFrom: {resourceFieldRef: {resource: requests.memory}}
            # For `kubectl exec oarlock-0 -- oarlock status`. The certificate need not be for 127.0.0.1.
            - {name: OARLOCK_ENDPOINTS, value: "https://$(POD_NAME).members.$(POD_NAMESPACE).svc:2379"}
            - {name: OARLOCK_CACERT, value: /etc/oarlock/tls/ca.crt}
            - {name: OARLOCK_CERT, value: "/etc/oarlock/tls/member-$(POD_NAME).crt"}
            - {name: OARLOCK_CERT_KEY, value: "/etc/oarlock/tls/member-$(POD_NAME).key"}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          resources:
            requests:
              cpu: 100m
              memory: 1Gi
          volumeMounts:
            - {name: data, mountPath: /var/lib/oarlock}
            # The whole Secret: Kubernetes never renews files that are mounted with subPath.
            - {name: tls, mountPath: /etc/oarlock/tls, readOnly: true}
            - {name: invitations, mountPath: /etc/oarlock/invitations, readOnly: true}
            # For commands such as `oarlock snapshot check`. No sizeLimit, because exceeding it would evict the member.
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tls
          secret: {secretName: oarlock-tls, defaultMode: 0440}
        - name: invitations
          secret: {secretName: oarlock-invitations, defaultMode: 0440, optional: true}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
