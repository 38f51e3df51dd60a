apiVersion: apps/v1
kind: StatefulSet
metadata: {name: kv}
spec:
  serviceName: kv-nodes
  replicas: 3
  # Start all pods in parallel, because the cluster needs a majority to bootstrap and to recover from a
  # power failure. The default, OrderedReady, also works but is slower: kv-0 reports ready after a
  # delay, so that Kubernetes starts kv-1.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: kv, color: blue}} # deploy/kubernetes-green is the other color
  template:
    metadata: {labels: {app: kv, color: blue}}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        {runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532, runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      topologySpreadConstraints: # one pod per machine, if there are enough machines
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: kv}}
      terminationGracePeriodSeconds: 40 # 20 s for preStop, 4 s for WITHDRAW, and time for the handover
      containers:
        - name: node
          image: clusterkit-tableserver
          imagePullPolicy: IfNotPresent
          env:
            # A pod keeps its name and volume across restarts, but gets a new IP address. The name is therefore
            # the node's identity. The other nodes learn the new address automatically.
            - {name: NODE_ID, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: RAFT_ADDR, value: "$(POD_IP):9001"}
            - {name: KV_ADVERTISE, value: "$(POD_IP):8180"}
            # The nodes that bootstrap the cluster. Pods added later use the same list to join.
            - {name: INITIAL_MEMBERS, value: "kv-0=kv-0.kv-nodes:8080,kv-1=kv-1.kv-nodes:8080,kv-2=kv-2.kv-nodes:8080"}
            - name: HTTP_NAMES # the host names that clients in other namespaces use
              value: "kv.$(POD_NAMESPACE),kv.$(POD_NAMESPACE).svc,kv.$(POD_NAMESPACE).svc.cluster.local"
            - {name: PARTITION_COUNT, value: "64"} # applies at bootstrap; increase it with clusterkit split
            - {name: REPLICATION_FACTOR, value: "3"}
            - {name: TLS_CA, value: /secrets/ca.crt}
            - {name: TLS_CERT, value: /secrets/tls.crt}
            - {name: TLS_KEY, value: /secrets/tls.key}
            - {name: GOSSIP_KEYS_FILE, value: /secrets/gossip-keys}
            - {name: AUTH_TOKEN_FILE, value: /secrets/auth-token}
          ports:
            - {name: http, containerPort: 8080}
            - {name: kv, containerPort: 8180}
            - {name: cluster, containerPort: 9001}
            - {name: gossip, containerPort: 10001}
            - {name: gossip-udp, containerPort: 10001, protocol: UDP}
          # Liveness never depends on other nodes. Otherwise a loss of quorum would restart the very pods that
          # could restore it.
          livenessProbe: {httpGet: {path: /health, port: http}, periodSeconds: 5, timeoutSeconds: 3, failureThreshold: 6}
          # Readiness fails while the pod shuts down, and while there is no quorum.
          readinessProbe: {httpGet: {path: /ready, port: http}, periodSeconds: 1, timeoutSeconds: 2, failureThreshold: 2}
          # If several pods are deleted together, each waits here for up to 20 s until it is safe to stop. The
          # process then receives SIGTERM and hands over its primary roles.
          lifecycle:
            preStop: {exec: {command: [/clusterkit, restart, "--addr=127.0.0.1:8080", --wait, --timeout=20s]}}
          resources: # no CPU limit, because a throttled node loses its lease
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /secrets, readOnly: true} # no subPath, which would block Secret updates
      volumes:
        - name: secrets
          projected:
            defaultMode: 0440
            sources: [{secret: {name: kv-certificate}}, {secret: {name: kv-keys}}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
