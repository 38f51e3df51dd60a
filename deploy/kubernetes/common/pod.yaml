# The pods of both kinds. The program must call OptionsFromEnv, serve on port 9080, and stop its node on SIGTERM.
apiVersion: apps/v1
kind: StatefulSet # Kustomize applies this patch to the Deployment too.
metadata: {name: app}
spec:
  minReadySeconds: 5 # A build that crashes just after it has become ready also stops its rollout.
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      # Prefer different zones and machines. DoNotSchedule would insist, but needs a zone label on the machines.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: app}}
          matchLabelKeys: [pod-template-hash] # In the rollout of a Deployment, count only the pods that stay.
      affinity: # The scheduler would ignore a second constraint on machines that have no zone.
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {matchLabels: {app: app}}
                matchLabelKeys: [pod-template-hash]
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: app
          image: app
          env:
            - {name: NODE_ID, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            # Kubernetes 1.35 copies this label from the pod's machine. Without the label, the node has no zone.
            - {name: ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: RAFT_ADDR, value: "$(POD_IP):9001"} # The other nodes learn a new address by themselves.
            - {name: HTTP_ADDR, value: ":8080"}
            - {name: DATA_DIR, value: /data}
            - {name: PARTITION_COUNT, value: "64"} # for a new cluster; "clusterkit split" doubles it
            - {name: WITHDRAW, value: 4s} # A pod that stops keeps serving until the load balancers have noticed.
            - {name: CLUSTER_SECRET_FILE, value: /secrets/secret}
            # A copy of the volumes in another namespace refuses to start, so it cannot join the original.
            - {name: CLUSTER_NAME, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
          ports: # Let only the first pass through a service mesh.
            - {name: http, containerPort: 9080} # your server
            - {name: api, containerPort: 8080} # the node's API, dashboard and metrics: HTTPS, except for probes
            - {name: cluster, containerPort: 9001}
            - {name: gossip, containerPort: 10001, protocol: TCP}
            - {name: gossip-udp, containerPort: 10001, protocol: UDP}
          # A node opens its files before it responds. After a crash, that can take minutes on a slow volume.
          startupProbe:
            httpGet: {path: /health, port: api}
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 1800
            terminationGracePeriodSeconds: 50 # A failed probe would otherwise wait for the StatefulSet's hour.
          # Liveness never depends on other nodes, or a lost quorum would restart the very pods that could restore it.
          livenessProbe:
            httpGet: {path: /health, port: api}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 6
            terminationGracePeriodSeconds: 50
          # Readiness fails until the node has caught up, while it has no quorum, and while it stops.
          readinessProbe: {httpGet: {path: /ready, port: api}, periodSeconds: 1, timeoutSeconds: 2, failureThreshold: 2}
          resources: # no CPU limit, because a throttled node loses its lease
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /secrets, readOnly: true}
      volumes: [{name: secrets, secret: {secretName: app-secret, defaultMode: 0440}}] # A node reads it when it starts.
