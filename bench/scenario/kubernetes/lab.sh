#!/usr/bin/env bash
# A Kubernetes on one machine: etcd, the control plane, and a kubelet with a containerd of
# its own, all in the directory K. It needs root.
# usage: K=DIRECTORY lab.sh build | build_release | up | prepare | down
set -euo pipefail
version=1.34.4
K=$(realpath -m "${K:?a directory for programs, images and volumes}")
api=10.96.0.1 dns=10.96.0.10 # of this machine, on a bridge without ports: they never leave it
# Pods reach the API through the Service "kubernetes". Without kube-proxy, this rule implements it.
service_rule=(PREROUTING -t nat -i k8s0 -p tcp -d 10.97.0.1 --dport 443 -j DNAT --to-destination "$api:6443")
mkdir -p "$K"/{bin,cd,cni,run,logs,pki,etcd,deb,volumes}
cd "$K"

# build makes the programs of Kubernetes from its module's source, for half an hour the first time.
build() {
	for p in kube-apiserver kube-controller-manager kube-scheduler kubelet; do [ -x "bin/$p" ] || missing+=("./cmd/$p"); done
	if [ -n "${missing:-}" ]; then
		echo "building Kubernetes $version: this takes half an hour, once"
		rm -rf source && mkdir source
		cp -r --no-preserve=mode "$(cd /; go mod download -json "k8s.io/kubernetes@v$version" | sed -n 's/.*"Dir": "\(.*\)",/\1/p')"/. source
		rm source/go.work* # its parts are modules of their own
		sed -i -E "s|=> \./staging/src/(k8s.io/.*)|=> \1 v0.${version#1.}|" source/go.mod
		x=k8s.io/component-base/version
		# Optimization and debug information would only make the build take longer.
		CGO_ENABLED=0 GOGC=400 nice -n 15 go build -C source -mod=mod -tags grpcnotrace -gcflags=all='-N -l -dwarf=false' \
			-ldflags "-s -w -X $x.gitVersion=v$version -X $x.gitMajor=1 -X $x.gitMinor=34" -o "$K/bin/" "${missing[@]}"
		rm -rf source
	fi
	if [ ! -x bin/etcd ]; then # unpacked: installed, etcd would start as a service
		(cd deb && apt-get -o APT::Sandbox::User=root download -qq etcd-server containernetworking-plugins && for f in *.deb; do dpkg -x "$f" .; done)
		cp deb/usr/bin/etcd bin/
	fi
}

# build_release builds the template from the source of a release in the directory release. It keeps only the manifests.
build_release() {
	CGO_ENABLED=0 go build -C release/examples -trimpath -ldflags='-s -w' -o "$K/images/release/app" ./kubernetes/stateful
	rm -rf release-manifests
	mv release/deploy/kubernetes release-manifests
	rm -rf release
}

start() { # start NAME COMMAND…
	local name=$1
	shift
	nohup nice -n 5 "$@" >"logs/$name.log" 2>&1 &
	echo $! >"run/$name.pid"
}

stop() { # stop NAME
	[ -e "run/$1.pid" ] || return 0
	local pid
	pid=$(cat "run/$1.pid")
	kill "$pid" 2>/dev/null || true
	for _ in {1..40}; do kill -0 "$pid" 2>/dev/null || break; sleep 0.25; done
	rm "run/$1.pid"
}

configure() {
	[ -e pki/sa.key ] || openssl genrsa -out pki/sa.key 2048 2>/dev/null
	openssl rsa -in pki/sa.key -pubout -out pki/sa.pub 2>/dev/null
	(umask 077 && head -c 24 /dev/urandom | base64 | tr -d '+/=\n' >pki/token && echo "$(cat pki/token),admin,1,\"system:masters\"" >pki/tokens.csv)
	cat >pki/kubeconfig <<-YAML
		apiVersion: v1
		kind: Config
		clusters: [{name: k, cluster: {server: "https://$api:6443", insecure-skip-tls-verify: true}}]
		users: [{name: admin, user: {token: "$(cat pki/token)"}}]
		contexts: [{name: k, context: {cluster: k, user: admin}}]
		current-context: k
	YAML
	cat >kubelet.yaml <<-YAML
		apiVersion: kubelet.config.k8s.io/v1beta1
		kind: KubeletConfiguration
		address: $api
		authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
		authorization: {mode: AlwaysAllow}
		cgroupDriver: cgroupfs
		enforceNodeAllocatable: []
		containerRuntimeEndpoint: unix://$K/run/containerd.sock
		failSwapOn: false
		clusterDNS: [$dns]
		clusterDomain: cluster.local
		resolvConf: ""
		healthzPort: 0
		evictionHard: {memory.available: 100Mi, nodefs.available: 1%, imagefs.available: 1%}
		imageGCHighThresholdPercent: 100
		imageGCLowThresholdPercent: 99
		makeIPTablesUtilChains: false
		podLogsDir: $K/logs/pods
		oomScoreAdj: 0 # lowering it needs CAP_SYS_RESOURCE
	YAML
	cat >cd/config.toml <<-TOML
		version = 2
		root = "$K/cd/root"
		state = "$K/cd/state"
		disabled_plugins = ["io.containerd.internal.v1.opt"]
		[grpc]
		address = "$K/run/containerd.sock"
		[plugins."io.containerd.grpc.v1.cri"]
		sandbox_image = "test.local/pause:1"
		disable_apparmor = true
		restrict_oom_score_adj = true
		# The default is /var/run/netns. In the state directory, down unmounts the namespaces of the remaining pods.
		netns_mounts_under_state_dir = true
		stream_server_address = "127.0.0.1"
		[plugins."io.containerd.grpc.v1.cri".cni]
		bin_dir = "$K/deb/usr/lib/cni"
		conf_dir = "$K/cni"
		[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
		runtime_type = "io.containerd.runc.v2"
	TOML
	cat >cni/pods.conflist <<-JSON
		{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "k8s0", "isGateway": true, "hairpinMode": true,
		 "ipam": {"type": "host-local", "dataDir": "$K/run/ipam", "ranges": [[{"subnet": "10.244.0.0/24"}]], "routes": [{"dst": "10.96.0.0/15"}]}}]}
	JSON
}

# images builds an image for each program in the directory images, and imports them into containerd.
images() {
	local names=(test.local/pause:1)
	printf 'FROM scratch\nCOPY bench /pause\nENTRYPOINT ["/pause", "kubernetes", "-pause"]\n' | docker build -q -t "${names[0]}" -f - pause
	for directory in images/*; do
		names+=("test.local/app:${directory#*/}")
		docker build -q -t "${names[-1]}" -f ../../examples/kubernetes/Dockerfile "$directory"
	done
	docker save -o images.tar "${names[@]}"
	docker rmi "${names[@]}" >/dev/null
	for _ in {1..40}; do [ -S run/containerd.sock ] && break; sleep 0.25; done
	ctr -a run/containerd.sock -n k8s.io images import images.tar
	rm images.tar
}

up() {
	configure
	ip link add kube0 type bridge
	ip addr add $api/32 dev kube0
	ip addr add $dns/32 dev kube0
	ip link set kube0 up
	start containerd containerd --config cd/config.toml
	images >logs/images.log 2>&1
	local client=http://127.66.0.1:2379 peer=http://127.66.0.1:2380
	start etcd bin/etcd --data-dir etcd --listen-client-urls $client --advertise-client-urls $client --listen-peer-urls $peer \
		--initial-advertise-peer-urls $peer --initial-cluster default=$peer --unsafe-no-fsync
	start apiserver bin/kube-apiserver --etcd-servers $client --bind-address $api --advertise-address $api --cert-dir pki \
		--service-cluster-ip-range 10.97.0.0/16 --endpoint-reconciler-type none --service-account-issuer https://kubernetes.default.svc \
		--service-account-signing-key-file pki/sa.key --service-account-key-file pki/sa.pub --token-auth-file pki/tokens.csv --allow-privileged --authorization-mode RBAC \
		--service-account-extend-token-expiration=false \
		--kubelet-preferred-address-types InternalIP --feature-gates PodTopologyLabelsAdmission=true # the default from 1.35 on
	export KUBECONFIG=$K/pki/kubeconfig
	for _ in {1..240}; do kubectl get --raw /readyz >/dev/null 2>&1 && break; sleep 0.5; done
	start controllers bin/kube-controller-manager --kubeconfig "$KUBECONFIG" --service-account-private-key-file pki/sa.key --root-ca-file pki/apiserver.crt \
		--leader-elect=false --bind-address $api --cert-dir pki
	start scheduler bin/kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --bind-address $api --cert-dir pki
	# kubelet sets these for the whole machine, and Docker drops what it does not know between pods: down puts all back.
	sysctl vm.overcommit_memory vm.panic_on_oom kernel.panic kernel.panic_on_oops kernel.keys.root_maxkeys kernel.keys.root_maxbytes >sysctls
	iptables -I FORWARD -i k8s0 -o k8s0 -j ACCEPT
	iptables -I "${service_rule[@]}"
	start kubelet bin/kubelet --config kubelet.yaml --kubeconfig "$KUBECONFIG" --root-dir "$K/kubelet" --cert-dir pki --hostname-override node-a --node-ip $api
}

# prepare creates the volumes, and the Secret as in docs/kubernetes.md.
prepare() {
	for _ in {1..120}; do kubectl get node/node-a serviceaccount/default >/dev/null 2>&1 && break; sleep 0.5; done
	for i in {1..30}; do # Kubernetes does not reuse the volume of a deleted claim.
		mkdir "volumes/$i" # Root owns it, like a new disk.
		kubectl create -f - <<-YAML
			apiVersion: v1
			kind: PersistentVolume
			metadata: {name: volume-$i}
			spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], local: {path: "$K/volumes/$i"}, nodeAffinity:
			  {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}}
		YAML
	done
	cd pki
	clusterkit keys generate >secret
	kubectl create secret generic app-secret --from-file=secret
} >logs/prepare.log

down() {
	for c in kubelet scheduler controllers apiserver etcd; do stop $c; done
	if [ -S run/containerd.sock ]; then
		export CONTAINERD_ADDRESS=$K/run/containerd.sock CONTAINERD_NAMESPACE=k8s.io
		for t in $(ctr tasks ls -q); do ctr tasks kill -s SIGKILL "$t" 2>/dev/null || true; done # some have ended
		for _ in {1..40}; do ctr tasks ls | grep -q RUNNING || break; sleep 0.25; done
		for t in $(ctr tasks ls -q); do ctr tasks rm -f "$t" 2>/dev/null || true; done
		for t in $(ctr containers ls -q); do ctr containers rm "$t" || true; done
	fi
	stop containerd
	awk -v k="$K/" 'index($2, k) == 1 {print $2}' /proc/mounts | sort -r | while read -r m; do umount -l "$m"; done
	for l in k8s0 kube0; do ip link del $l 2>/dev/null || true; done
	[ ! -e sysctls ] || { sysctl -q -p sysctls && rm sysctls; }
	iptables -D FORWARD -i k8s0 -o k8s0 -j ACCEPT 2>/dev/null || true
	iptables -D "${service_rule[@]}" 2>/dev/null || true
	iptables -D INPUT -i k8s0 -p tcp --dport 6443 -j DROP 2>/dev/null || true # from without_api in operator.sh
	for g in /sys/fs/cgroup/*/kubepods* /sys/fs/cgroup/*/k8s.io; do [ ! -d "$g" ] || find "$g" -depth -type d -exec rmdir {} + || true; done
	rm -rf cd/root cd/state etcd kubelet volumes run pki cni
}

"$1"
