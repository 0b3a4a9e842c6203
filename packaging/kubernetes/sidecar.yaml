# A patch that adds a gateway to the pods of your Deployment. The application then connects to
# 127.0.0.1:11211. Set the image below, and run:
#   kubectl patch deployment NAME --patch-file packaging/kubernetes/sidecar.yaml
spec:
  template:
    spec:
      # With restartPolicy, the gateway starts before the application and stops after it.
      initContainers:
        - name: unkai-gateway
          image: registry.example.com/unkai:VERSION
          restartPolicy: Always
          args: [gateway]
          env:
            - {name: UNKAI_JOIN, value: "unkai-0.unkai:11011,unkai-1.unkai:11011,unkai-2.unkai:11011"}
            - {name: UNKAI_KEY, value: /etc/unkai/gateway.key}
            # The next pod has another name, so the nodes must not wait for this one to return.
            - {name: UNKAI_EPHEMERAL, value: "true"}
            # The image listens on all interfaces. Only metrics and probes should be open to other pods.
            - {name: UNKAI_LISTEN, value: "127.0.0.1:11211"}
            - {name: UNKAI_HTTP, value: "off"}
            - {name: UNKAI_METRICS, value: ":11090"}
            - {name: UNKAI_DISABLE_FLUSH_ALL, value: "true"}
          # The application starts when the gateway has found the cluster.
          startupProbe:
            httpGet: {path: /readyz, port: 11090}
            periodSeconds: 1
            failureThreshold: 300
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 256Mi}
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: unkai-gateway-key, mountPath: /etc/unkai, readOnly: true}
      volumes:
        - name: unkai-gateway-key
          secret: {secretName: unkai-gateway-key}
