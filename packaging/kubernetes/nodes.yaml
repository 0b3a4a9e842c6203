# Gives each node a DNS name. Applications use the Service unkai-gateway instead.
apiVersion: v1
kind: Service
metadata:
  name: unkai
spec:
  clusterIP: None
  # Nodes must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: unkai
    app.kubernetes.io/component: node
  ports:
    - {name: memcached, port: 11211}
    - {name: peer, port: 11011}
    - {name: metrics, port: 11090}
---
# Sends administration commands and backups to a node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: unkai-admin
spec:
  selector:
    app.kubernetes.io/name: unkai
    app.kubernetes.io/component: node
  ports:
    - {name: http, port: 11080}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: unkai
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: unkai
      app.kubernetes.io/component: node
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: unkai
spec:
  serviceName: unkai
  # Before you lower this, run "unkai detach" for the pods with the highest numbers.
  replicas: 3
  # No node is ready until a quorum runs, so pods must not wait for each other.
  podManagementPolicy: Parallel
  # RollingUpdate ignores the disruption budget, and stops a pod even while another is down.
  # After you apply a change, run the script "rollout" in this directory.
  updateStrategy:
    type: OnDelete
    rollingUpdate: null # Clears the default of an existing StatefulSet
  selector:
    matchLabels:
      app.kubernetes.io/name: unkai
      app.kubernetes.io/component: node
  template:
    metadata:
      labels:
        app.kubernetes.io/name: unkai
        app.kubernetes.io/component: node
    spec:
      automountServiceAccountToken: false
      # Service links would add variables whose names start with UNKAI_.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        # Makes the volume writable and the key readable.
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          # This also works on one machine. In production, make the rule required.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: unkai
                    app.kubernetes.io/component: node
      containers:
        - name: unkai
          image: unkai
          args: [serve]
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # Change this if your cluster's DNS domain is not cluster.local.
            - name: DOMAIN
              value: unkai.$(NAMESPACE).svc.cluster.local
            # The kubelet writes this full name to /etc/hosts, so the node can listen on it before
            # DNS has the pod's address. Other nodes resolve it again when the address changes.
            - name: UNKAI_PEER
              value: $(POD).$(DOMAIN):11011
            # The first three pods create the cluster, and later pods join it. Keep these two
            # settings when you scale up.
            - name: UNKAI_JOIN
              value: unkai-0.$(DOMAIN):11011,unkai-1.$(DOMAIN):11011,unkai-2.$(DOMAIN):11011
            - {name: UNKAI_EXPECT, value: "3"}
            - {name: UNKAI_PEER_KEY, value: /etc/unkai/peer.key}
            - {name: UNKAI_METRICS, value: ":11090"}
            - {name: UNKAI_DISABLE_FLUSH_ALL, value: "true"}
          ports:
            - {name: memcached, containerPort: 11211}
            - {name: peer, containerPort: 11011}
            - {name: http, containerPort: 11080}
            - {name: metrics, containerPort: 11090}
          # The metrics port needs no login or certificate. /healthz also succeeds while the node
          # waits for other nodes or an operator, or recovers its store.
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          # With "?replicas", an empty node is not ready, so the disruption budget does not count it.
          readinessProbe:
            httpGet: {path: "/readyz?replicas", port: metrics}
            # Gives gateways time to reconnect before the next pod can be evicted.
            initialDelaySeconds: 10
            successThreshold: 3
            periodSeconds: 5
            timeoutSeconds: 3
          # Keeps serving until the Service has stopped routing to this pod.
          lifecycle:
            preStop:
              sleep: {seconds: 5}
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            # A node fits its cache and buffers to this limit.
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: peer-key, mountPath: /etc/unkai, readOnly: true}
      volumes:
        - name: peer-key
          secret:
            secretName: unkai-peer-key
            defaultMode: 288 # 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
