# For a program with data, which calls statefulset.Run. Each pod keeps its name and its volume.
# ../common/pod.yaml adds the pods' other settings.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: app}
spec:
  replicas: 3 # Scale here, because each "kubectl apply" would undo a "kubectl scale".
  serviceName: app-nodes
  # No pod is ready without a quorum, so the default, which waits for each pod in turn, would never start the second.
  podManagementPolicy: Parallel
  template:
    spec:
      serviceAccountName: app
      # A surplus pod has this long to copy its replicas to the others, or to wait for its turn to restart if it is
      # wanted again. statefulset.Run ends any other pod within 50 s.
      terminationGracePeriodSeconds: 3600
      containers:
        - name: app
          env:
            - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
            # Only these three pods may create the cluster. All later ones join it, and need no entry.
            - name: INITIAL_MEMBERS
              value: app-0=app-0.app-nodes:8080,app-1=app-1.app-nodes:8080,app-2=app-2.app-nodes:8080
            # Any pod may reveal that the cluster exists, in case none of those three belongs to it yet.
            - {name: JOIN_ADDR, value: "app-nodes:8080"}
          volumeMounts: [{name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}]
      # The kubelet renews no token of a terminating pod (kubernetes issue 116481), and the usual one may then have only
      # 12 minutes left. This one outlasts a leave. The API accepts neither after the pod is gone.
      volumes:
        - name: account
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 604800} # a week
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
              - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
  # Do not let Kubernetes delete claims: a pod that could not finish its leave keeps data in its volume.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Retain, whenDeleted: Retain}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}} # Size it for your data.
