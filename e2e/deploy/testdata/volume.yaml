---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: NAME
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 20Gi}
  local: {path: /var/lib/volumes/NAME}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions:
            - {key: kubernetes.io/hostname, operator: Exists}
