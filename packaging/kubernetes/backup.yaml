# Adds a backup to a volume every night, and uploads it under its time with rclone.
# It needs the Secret unkai-backup; see docs/reference/RESTORE.md#scheduled-backups.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: unkai-backup
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 20Gi}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: unkai-backup
spec:
  schedule: "0 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A new pod takes a new backup. Once one is saved, more would push out the earlier backups.
      podFailurePolicy:
        rules:
          - action: FailJob
            onExitCodes: {containerName: upload, operator: NotIn, values: [0]}
          - action: FailJob
            onExitCodes: {containerName: backup, operator: In, values: [10]}
      # A job that hangs must not block the next one.
      activeDeadlineSeconds: 72000
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          # The upload starts only after the backup has succeeded.
          initContainers:
            - name: backup
              image: unkai
              args: [backup, /backup, --keep, "2", --http, "unkai-admin:11080", --login, /etc/unkai/backup.login]
              securityContext: &restricted
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts: &mounts
                - {name: backup, mountPath: /backup}
                - {name: secret, mountPath: /etc/unkai, readOnly: true}
          containers:
            - name: upload
              image: docker.io/rclone/rclone:1
              command: [sh, -c, 'rclone copy --checksum --retries 8 --retries-sleep 15m /backup/current "$BACKUP_REMOTE/`date -u +%FT%H%M%SZ`"']
              env:
                # The name of a remote in rclone.conf, and a path in it.
                - {name: BACKUP_REMOTE, value: "s3:my-bucket/unkai"}
                - {name: RCLONE_CONFIG, value: /etc/unkai/rclone.conf}
              securityContext: *restricted
              volumeMounts: *mounts
          volumes:
            - name: backup
              persistentVolumeClaim: {claimName: unkai-backup}
            - name: secret
              secret:
                secretName: unkai-backup
                defaultMode: 288 # 0440
