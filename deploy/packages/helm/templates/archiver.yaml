{{- if .Values.archiver.enabled -}}
apiVersion: v1
kind: Service
metadata:
  name: oarlock-archiver
spec:
  clusterIP: None
  # An archiver that does not start must be a target that is down, or no alert fires.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: oarlock-archiver
  ports:
    - {name: metrics, port: 2382, targetPort: metrics}
---
# A StatefulSet, so that two archivers never run at once, and the archive outlives `helm uninstall`.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: oarlock-archiver
spec:
  replicas: 1
  serviceName: oarlock-archiver
  # Otherwise an update would wait for ever for a pod that keeps failing.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: oarlock-archiver
  template:
    metadata:
      {{- include "oarlock.podMetadata" (list . "oarlock-archiver") | nindent 6 }}
    spec:
      {{- include "oarlock.pod" . | nindent 6 }}
      affinity:
        {{- include "oarlock.awayFromMembers" . | nindent 8 }}
      containers:
        - name: archiver
          {{- include "oarlock.container" . | nindent 10 }}
          {{- if .Values.maintenance }}
          command: [sleep, infinity]
          {{- else }}
          command: [/usr/local/bin/oarlock]
          args:
            - archive
            - run
            - --to=/var/lib/oarlock/archive
            - --keep={{ .Values.archiver.keep }}
            # Here 0.0.0.0 would leave out IPv6, and [::] would need it.
            - --metrics-listen=$(POD_IP):2382
          {{- end }}
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            # Every cluster has these three pods.
            - name: OARLOCK_ENDPOINTS
              value: {{ range until 3 }}{{ if . }},{{ end }}https://oarlock-{{ . }}.members.{{ $.Release.Namespace }}.svc:2379{{ end }}
            - {name: OARLOCK_CACERT, value: /etc/oarlock/tls/ca.crt}
            - {name: OARLOCK_CERT, value: /etc/oarlock/tls/tls.crt}
            - {name: OARLOCK_CERT_KEY, value: /etc/oarlock/tls/tls.key}
          ports:
            - {name: metrics, containerPort: 2382}
          resources:
            {{- toYaml .Values.archiver.resources | nindent 12 }}
          volumeMounts:
            - {name: archive, mountPath: /var/lib/oarlock}
            - {name: tls, mountPath: /etc/oarlock/tls, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tls
          secret:
            defaultMode: 0440
            {{- if .Values.certManager.enabled }}
            secretName: oarlock-archiver-tls
            {{- else }}
            secretName: oarlock-tls
            # Not the members' keys.
            items:
              - {key: ca.crt, path: ca.crt}
              - {key: user-archiver.crt, path: tls.crt}
              - {key: user-archiver.key, path: tls.key}
            {{- end }}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: archive
      spec:
        {{- include "oarlock.claim" .Values.archiver.storage | nindent 8 }}
{{- end }}
