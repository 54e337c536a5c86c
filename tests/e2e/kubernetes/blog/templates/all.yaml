apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector:
    matchLabels: {app: db}
  template:
    metadata:
      labels: {app: db}
    spec:
      terminationGracePeriodSeconds: 20  # As the first process, `sleep` ignores SIGTERM.
      containers:
        - name: db
          image: localhost/pause:1
          command: [sleep, infinity]
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        storageClassName: deleting
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Mi}
