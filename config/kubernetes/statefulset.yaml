# This file runs three members for the applications of one namespace. See docs/guides/kubernetes.md.
#
#   kubectl apply --namespace NAMESPACE -f statefulset.yaml
#
# Change the image's registry first. Clients connect to http://vard-http:2379.
# `make generate` writes it from the chart in config/helm.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: vard-http
  labels:
    app.kubernetes.io/name: vard-http
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: vard-http
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 2379}, {port: 2380}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: vard-http
    - ports: [{port: 2379}]
      from:
        - podSelector:
            matchLabels:
              vard-http-client: "true"
    - ports: [{port: 2381}]
    - from:
      - podSelector: {}
      ports:
      - port: 2379
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: vard-http
  labels:
    app.kubernetes.io/name: vard-http
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: vard-http
---
apiVersion: v1
kind: Service
metadata:
  name: vard-http
  labels:
    app.kubernetes.io/name: vard-http
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: vard-http
  ports:
    - {name: client, port: 2379, targetPort: client}
---
# This headless Service gives each member a stable name.
apiVersion: v1
kind: Service
metadata:
  name: vard-http-members
  labels:
    app.kubernetes.io/name: vard-http
spec:
  clusterIP: None
  # A member is ready only once it has reached the others, so their names must resolve before that.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: vard-http
  ports:
    - {name: client, port: 2379}
    # A service mesh would otherwise take this port for HTTP, and refuse the members' upgrade.
    - {name: peer, port: 2380, appProtocol: tcp}
    - {name: metrics, port: 2381}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: vard-http
  labels:
    app.kubernetes.io/name: vard-http
spec:
  replicas: 3  # `kubectl scale` does not change the cluster's membership.
  serviceName: vard-http-members
  podManagementPolicy: Parallel  # The first pod cannot become ready alone.
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: vard-http
  template:
    metadata:
      labels:
        app.kubernetes.io/name: vard-http
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false  # A Service's variables could start with VARD_ or ETCD_.
      securityContext:
        fsGroup: 2379
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 2379
        runAsNonRoot: true
        runAsUser: 2379
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - labelSelector:
                matchLabels:
                  app.kubernetes.io/name: vard-http
              topologyKey: kubernetes.io/hostname
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: vard-http
      containers:
        - name: vard-http
          image: registry.example.com/vard-http:0.15.0
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          command:
            - etcd
            - "--name=$(POD_NAME)"
            - "--data-dir=/var/lib/vard-http/data"
            - "--listen-client-urls=http://0.0.0.0:2379"
            - "--listen-peer-urls=http://0.0.0.0:2380"
            - "--listen-metrics-urls=http://0.0.0.0:2381"
            - "--advertise-client-urls=http://$(POD_NAME).vard-http-members.$(POD_NAMESPACE).svc:2379"
            - "--initial-advertise-peer-urls=http://$(POD_NAME).vard-http-members.$(POD_NAMESPACE).svc:2380"
            - "--auto-rejoin"
            - "--initial-cluster=vard-http-0=http://vard-http-0.vard-http-members.$(POD_NAMESPACE).svc:2380,vard-http-1=http://vard-http-1.vard-http-members.$(POD_NAMESPACE).svc:2380,vard-http-2=http://vard-http-2.vard-http-members.$(POD_NAMESPACE).svc:2380"
            - "--auto-compaction-retention=1h"
            - "--claim-version=3.5.24"
            - "--watch-progress-notify-interval=5s"
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          # Only readiness depends on a quorum: a restart would not help a member that lacks one.
          startupProbe:
            httpGet: {port: metrics, path: /livez}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 30
          livenessProbe:
            httpGet: {port: metrics, path: /livez}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 8
          readinessProbe:
            httpGet: {port: metrics, path: "/readyz"}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 250m
              memory: 256Mi
          volumeMounts:
            - {name: data, mountPath: /var/lib/vard-http}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests:
            storage: 8Gi
