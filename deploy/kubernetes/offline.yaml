# Runs one command of the CLI on the volume of a stopped pod, to recover a lost quorum; see docs/problems.md.
# These commands only use the files, so the pod does not get the cluster's secret.
apiVersion: v1
kind: Pod
metadata: {name: offline}
spec:
  restartPolicy: Never
  # The node must own the files that the command writes.
  securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: cli
      image: registry.example.com/clusterkit:1 # build it with the CLI, like your program's
      args: [inspect, --data-dir=/data]
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data-app-2}}]
