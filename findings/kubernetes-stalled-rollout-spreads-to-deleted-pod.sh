#!/usr/bin/env bash
# Software: Kubernetes v1.34.4, with its default feature gates.
# Expected: while the rollout of a StatefulSet is stalled at pod 2, a deleted pod 0 returns with its old image.
# Observed: it returns with the new one, unless the manifest spells out the default strategy, RollingUpdate.
#
# Requires Go, a module proxy, apt-get, kubectl and openssl. Building Kubernetes takes half an hour, unless
# KUBERNETES_BIN names a directory with its programs. No container runs: the script reports readiness as a kubelet
# would. It runs in a temporary directory, prints its results, and fails if the behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null || true; wait 2>/dev/null; rm -rf "$dir"' EXIT
bin=$(realpath "${KUBERNETES_BIN:-$dir}") host=127.67.0.1
cd "$dir"

if [ -z "${KUBERNETES_BIN:-}" ]; then
	go mod download k8s.io/kubernetes@v1.34.4
	cp -r --no-preserve=mode "$(go env GOMODCACHE)/k8s.io/kubernetes@v1.34.4" source
	rm source/go.work*
	sed -i -E 's|=> \./staging/src/(k8s.io/.*)|=> \1 v0.34.4|' source/go.mod
	CGO_ENABLED=0 go build -C source -mod=mod -tags grpcnotrace -gcflags=all='-N -l -dwarf=false' -o "$bin/" \
		-ldflags '-s -w -X k8s.io/component-base/version.gitVersion=v1.34.4' ./cmd/kube-{apiserver,controller-manager}
fi
"$bin/kube-controller-manager" --version | grep -x 'Kubernetes v1.34.4'
apt-get download -qq etcd-server 2>/dev/null && dpkg -x etcd-server*.deb .

retry() {
	for _ in {1..120}; do "$@" >/dev/null 2>&1 && return; sleep 0.5; done
	echo "this never succeeded: $*" && exit 1
}
export KUBECONFIG=$dir/kubeconfig KUBECACHEDIR=$dir/cache
token=$(openssl rand -hex 16)
echo "$token,admin,1,system:masters" >tokens.csv
openssl genrsa -out key.pem 2048 2>/dev/null
cat >kubeconfig <<YAML
clusters: [{name: k, cluster: {server: "https://$host:6443", insecure-skip-tls-verify: true}}]
users: [{name: k, user: {token: "$token"}}]
contexts: [{name: k, context: {cluster: k, user: k}}]
current-context: k
YAML
usr/bin/etcd --{listen,advertise}-client-urls=http://$host:2379 --listen-peer-urls=http://$host:2380 &>etcd.log &
"$bin/kube-apiserver" --etcd-servers=http://$host:2379 --{bind,advertise}-address=$host --cert-dir=. \
	--service-account-{signing-,}key-file=key.pem --service-account-issuer=test --token-auth-file=tokens.csv \
	--endpoint-reconciler-type=none --disable-admission-plugins=ServiceAccount &>api.log &
retry kubectl get --raw /readyz
"$bin/kube-controller-manager" --kubeconfig=kubeconfig --controllers=statefulset --leader-elect=false \
	--secure-port=0 &>controller.log &

report() { # report POD READY
	retry kubectl patch pod "$1" --subresource=status \
		-p '{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "'"$2"'"}]}}'
}
has() { [ "$(kubectl get "$1" -o "jsonpath={$2}")" = "$3" ]; } # has OBJECT FIELD VALUE
show() { kubectl get pods -o 'custom-columns=POD:.metadata.name,IMAGE:..image,READY:.status.conditions[0].status'; }

# create NAME FIELD starts three ready pods with the image "old".
create() {
	kubectl create -f - <<YAML
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: $1}
spec:
  $2
  replicas: 3
  selector: {matchLabels: {app: $1}}
  template: {metadata: {labels: {app: $1}}, spec: {containers: [{name: app, image: old}]}}
YAML
	for i in 0 1 2; do report "$1-$i" True; done
	retry has "statefulset/$1" .status.readyReplicas 3
}

create implicit ""
create explicit "updateStrategy: {type: RollingUpdate}"
for name in implicit explicit; do
	kubectl set image statefulset/$name app=new
	retry has pod/$name-2 ..image new # It never becomes ready.
	retry has statefulset/$name .status.updatedReplicas 1
	kubectl delete pod $name-0
	retry kubectl get pod $name-0
done
show
has pod/implicit-0 ..image new
has pod/explicit-0 ..image old
