# shellcheck shell=bash
# The functions that the steps call. They follow docs/kubernetes.md. KIND is statefulset or deployment.
set -euo pipefail
export CLUSTER_SECRET_FILE=pki/secret
ready='{.status.conditions[?(@.type=="Ready")].status}'

# pods JSONPATH prints one line for each pod.
pods() { kubectl get pods -l app=app -o "jsonpath={range .items[*]}$1{'\n'}{end}"; }

# expect WHAT GOT PATTERN
expect() { [[ $2 =~ $3 ]] || { echo "$1: got '$2', want '$3'" && exit 1; }; }

# copy_manifests DIRECTORY KIND TAG replaces the operator's copy of deploy/kubernetes, and sets the image in it.
# The overlay app adds what only this machine needs.
copy_manifests() {
	rm -rf manifests app
	cp -r "$1" manifests
	set_tag "$2" "$3"
	mkdir app
	cat >app/kustomization.yaml <<-YAML
		resources: [../manifests/$2]
		images: [{name: registry.example.com/app, newName: test.local/app}]
		patches: # Nine pods must fit onto a machine with two cores.
		  - target: {kind: StatefulSet}
		    patch: |
		      - op: replace
		        path: /spec/template/spec/containers/0/resources/requests/cpu
		        value: 100m
	YAML
}

apply() { kubectl apply -k app; }

deploy() { # deploy KIND TAG
	copy_manifests ../../deploy/kubernetes "$@"
	apply
}

# edit FILE PATTERN REPLACEMENT changes the operator's copy of a file. It fails if the file lacks the pattern.
edit() {
	grep -qE "$2" "manifests/$1" || { echo "$1 lacks '$2'" && exit 1; }
	sed -i -E "s|$2|$3|" "manifests/$1"
}

set_tag() { edit "$1/kustomization.yaml" 'newTag: "[^"]*"' "newTag: \"$2\""; } # set_tag KIND TAG

set_replicas() { edit "$1/$1.yaml" '^  replicas: [0-9]+' "  replicas: $2"; } # set_replicas KIND COUNT

set_first_ordinal() {
	sed -i '/^  ordinals:/d' manifests/statefulset/statefulset.yaml
	edit statefulset/statefulset.yaml '^spec:' "spec:\n  ordinals: {start: $1}"
}

list_members() { # list_members ORDINAL…
	local members=
	for i; do members+=",app-$i=app-$i.app-nodes:8080"; done
	edit statefulset/statefulset.yaml 'value: app-[0-9]=.*' "value: ${members#,}"
}

scale() { # scale COUNT [KIND]
	set_replicas "${2:-statefulset}" "$1"
	apply
}

# size_after_apply prints the replicas that the StatefulSet would have after apply. It changes nothing.
size_after_apply() {
	kubectl apply -k app --dry-run=server -o 'jsonpath={.items[?(@.kind=="StatefulSet")].spec.replicas}'
}

# keeps_pods COMMAND… runs a command that must neither change the StatefulSet nor end a pod.
keeps_pods() {
	state() {
		kubectl get statefulset/app -o 'jsonpath={.spec.replicas} pods in generation {.metadata.generation}: '
		pods '{.metadata.uid}{.metadata.deletionTimestamp}'
	}
	local before
	before=$(state)
	"$@"
	expect "the pods" "$(state)" "^$before$"
}

# token_seconds POD prints the lifetime of the token that a pod reads.
token_seconds() {
	local uid claims
	uid=$(kubectl get pod "$1" -o 'jsonpath={.metadata.uid}')
	claims=$(cut -d. -f2 "kubelet/pods/$uid"/volumes/kubernetes.io~projected/*/token | tr _- /+)
	while ((${#claims} % 4)); do claims+==; done
	[[ $(base64 -d <<<"$claims") =~ \"exp\":([0-9]+),\"iat\":([0-9]+) ]] && echo $((BASH_REMATCH[1] - BASH_REMATCH[2]))
}

roll_out() { # roll_out KIND TAG
	set_tag "$1" "$2"
	apply
	kubectl rollout status "$1/app" --timeout=4m
}

# stall KIND TAG REASON rolls out a faulty build. It must stop at one unready pod, which logs the reason.
stall() {
	set_tag "$1" "$2"
	apply
	expect "the rollout" "$(kubectl rollout status "$1/app" --timeout=45s 2>&1)" "timed out"
	local faulty
	faulty=$(pods "{.metadata.name} $ready {.spec.containers[0].image}" | grep ":$2")
	expect "the faulty pods" "$faulty" "^[^ ]+ False [^ ]+$"
	expect "the log" "$(kubectl logs "${faulty%% *}")" "$3"
}

# evict POD does what kubectl drain would.
evict() {
	kubectl create --raw "/api/v1/namespaces/default/pods/$1/eviction" -f - \
		<<<'{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "'"$1"'"}}'
}

# await_log POD PATTERN waits for a line in the log of a pod.
await_log() {
	for _ in {1..60}; do [[ $(kubectl logs "$1") =~ $2 ]] && return; sleep 0.5; done
	echo "$1 has not logged '$2'" && exit 1
}

# await_status POD PATTERN waits for a line in the status that a pod reports.
await_status() {
	for _ in {1..60}; do [[ $(operate "$1" status) =~ $2 ]] && return; sleep 1; done
	echo "the status of $1 lacks '$2'" && exit 1
}

# without_api COMMAND… runs a command while all packets from the pods to the API are lost.
without_api() {
	iptables -I INPUT -i k8s0 -p tcp --dport 6443 -j DROP
	"$@"
	iptables -D INPUT -i k8s0 -p tcp --dport 6443 -j DROP
}

# may VERB RESOURCE prints whether the pods' service account has a permission.
may() { kubectl auth can-i --as system:serviceaccount:default:app "$@" || true; }

# operate POD ARGUMENT… runs the CLI from outside of Kubernetes.
operate() (
	coproc { exec kubectl port-forward "$1" :8080; }
	trap 'kill $COPROC_PID' EXIT
	read -r _ _ address _ <&"${COPROC[0]}" # Forwarding from 127.0.0.1:PORT -> 8080
	clusterkit "${@:2}" --addr "$address"
)

# offline ARGUMENTS runs the CLI on the volume of app-2. Commas separate the arguments.
offline() {
	sed "s|image: .*|image: test.local/app:cli|; s|inspect|$1|" ../../deploy/kubernetes/offline.yaml | kubectl create -f -
	kubectl wait pod/offline --for='jsonpath={.status.phase}=Succeeded' --timeout=1m || { kubectl logs offline && exit 1; }
	kubectl delete pod offline
}

stop_all() { # stop_all KIND
	scale 0 "$1"
	kubectl wait pods -l app=app --for=delete --timeout=2m
}

# lose POD… kills pods as a lost machine would: they hand nothing over.
lose() {
	local containers
	containers=$(for pod; do kubectl get pod "$pod" -o 'jsonpath={.status.containerStatuses[0].containerID} '; done)
	for id in $containers; do ctr -a run/containerd.sock -n k8s.io tasks kill -s SIGSTOP "${id#*//}"; done
	kubectl delete pod "$@" --grace-period=1
}
