# Workers, for Kubernetes 1.30 or later. The page "Deploy" of the book explains the values, and how to create the secret.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: compute
spec:
  # No `replicas`: each `apply` would reset the number of an autoscaler. If you have applied a version that had it, first run
  # `kubectl apply edit-last-applied deployment/compute` and remove it there. Otherwise only one pod remains.
  # Gives a new pod time to join the cluster before an old one stops. For callers with RPCNET_WORKERS, add the time for which
  # DNS is cached: usually 30 s.
  minReadySeconds: 5
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  selector:
    matchLabels: { app: compute }
  template:
    metadata:
      labels: { app: compute, rpcnet-cluster: compute }
    spec:
      # `preStop`, plus RPCNET_DRAIN_SECONDS, plus 10 s.
      terminationGracePeriodSeconds: 35
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: { type: RuntimeDefault }
      # The cluster loses its quorum if a host with half of the pods fails.
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: compute }
      volumes:
        - name: secrets
          secret: { secretName: compute }
      containers:
        - name: compute
          image: compute:1
          # ANCHOR: env
          env:
            - name: POD_IP
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            - name: RPCNET_NODE_ID # a restarted container keeps its place in the quorum
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: RPCNET_MONITORING_TOKEN
              valueFrom: { secretKeyRef: { name: compute, key: monitoring.token } }
            - name: RPCNET_CLUSTER
              valueFrom: { configMapKeyRef: { name: compute-cluster, key: name } }
            - name: RPCNET_STORE
              valueFrom: { secretKeyRef: { name: compute-store, key: url } }
            - { name: RPCNET_GOSSIP_ADDRESS, value: "[$(POD_IP)]:7946" } # the brackets work for IPv4 and IPv6
            - { name: RPCNET_RPC_ADDRESS, value: "[::]:7001" } # `kubectl port-forward` needs the loopback interface
            - { name: RPCNET_HTTP_ADDRESS, value: "[::]:9090" }
            - { name: RPCNET_SEEDS, value: "compute-nodes:7946" }
            - { name: RPCNET_SECURITY, value: /run/secrets/compute/security.toml }
            - { name: RPCNET_DRAIN_SECONDS, value: "20" }
            - { name: TOKIO_WORKER_THREADS, value: "4" } # each thread needs memory to decode a request
          # ANCHOR_END: env
          ports:
            - { name: rpc, containerPort: 7001 }
            - { name: gossip-tcp, containerPort: 7946 }
            - { name: gossip-udp, containerPort: 7946, protocol: UDP }
            - { name: https, containerPort: 9090 }
          # ANCHOR: probes
          readinessProbe:
            httpGet: { path: /readyz, port: https, scheme: HTTPS }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          livenessProbe:
            httpGet: { path: /livez, port: https, scheme: HTTPS }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          # ANCHOR_END: probes
          lifecycle:
            # New HTTP connections arrive until all hosts have removed the pod from the service.
            preStop:
              sleep: { seconds: 5 }
          # No CPU limit: a throttled process responds late to calls and to gossip.
          resources:
            requests: { cpu: 250m, memory: 512Mi }
            limits: { memory: 512Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          # With `subPath`, the files would not change when the secret is renewed.
          volumeMounts:
            - { name: secrets, mountPath: /run/secrets/compute, readOnly: true }
---
# The seeds, and the targets of Prometheus.
# ANCHOR: seeds
apiVersion: v1
kind: Service
metadata:
  name: compute-nodes
spec:
  clusterIP: None # one DNS record per pod
  publishNotReadyAddresses: true
  selector: { rpcnet-cluster: compute }
# ANCHOR_END: seeds
---
# For HTTP clients. RpcNet clients connect to the pods directly.
apiVersion: v1
kind: Service
metadata:
  name: compute
spec:
  selector: { app: compute }
  ports:
    - { name: https, port: 443, targetPort: https }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: compute
spec:
  maxUnavailable: 1
  # Otherwise pods that never become ready would block the maintenance of their hosts.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: { app: compute }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: compute
spec:
  podSelector:
    matchLabels: { app: compute }
  policyTypes: [Ingress]
  ingress:
    # Only members in this namespace can gossip. Each program that joins needs the label.
    - from:
        - podSelector:
            matchLabels: { rpcnet-cluster: compute }
      ports: [{ port: 7946 }, { port: 7946, protocol: UDP }]
    # Only pods in this namespace can call. For callers, an ingress or Prometheus in another namespace, add an entry such as
    # `- namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: monitoring } }`.
    - from:
        - podSelector: {}
      ports: [{ port: 7001 }, { port: 9090 }]
