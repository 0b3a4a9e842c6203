# Applications connect to unkai-gateway:11211. To save a network hop, see sidecar.yaml.
apiVersion: v1
kind: Service
metadata:
  name: unkai-gateway
spec:
  selector:
    app.kubernetes.io/name: unkai
    app.kubernetes.io/component: gateway
  ports:
    - {name: memcached, port: 11211}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: unkai-gateway
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: unkai
      app.kubernetes.io/component: gateway
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: unkai-gateway
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: unkai
      app.kubernetes.io/component: gateway
  template:
    metadata:
      labels:
        app.kubernetes.io/name: unkai
        app.kubernetes.io/component: gateway
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: gateway
          image: unkai
          args: [gateway]
          env:
            - {name: UNKAI_JOIN, value: "unkai-0.unkai:11011,unkai-1.unkai:11011,unkai-2.unkai:11011"}
            - {name: UNKAI_KEY, value: /etc/unkai/gateway.key}
            # The next pod has another name, so the nodes must not wait for this one to return.
            - {name: UNKAI_EPHEMERAL, value: "true"}
            # The image would serve keys over HTTP on the pod's address.
            - {name: UNKAI_HTTP, value: "off"}
            - {name: UNKAI_METRICS, value: ":11090"}
            - {name: UNKAI_DISABLE_FLUSH_ALL, value: "true"}
          ports:
            - {name: memcached, containerPort: 11211}
            - {name: metrics, containerPort: 11090}
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 3
          # Keeps serving until the Service has stopped routing to this pod.
          lifecycle:
            preStop:
              sleep: {seconds: 5}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: gateway-key, mountPath: /etc/unkai, readOnly: true}
      volumes:
        - name: gateway-key
          secret:
            secretName: unkai-gateway-key
            defaultMode: 288 # 0440
