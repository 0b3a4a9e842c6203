//go:build deploy

package deploy

import "testing"

// startKubernetes starts a cluster of one machine, with the images and empty volumes. The pod and
// Service addresses exist only in the test's network namespace.
func startKubernetes(t *testing.T) {
	t.Helper()
	run(t, `ip link add pods address 02:00:00:00:00:01 type bridge
		ip address add 10.244.0.1/24 dev pods
		ip link set pods up
		ip route add 10.96.0.0/24 dev pods
		install -D -t /run/cni-config "$TESTDATA/pods.conflist"`)
	startControlPlane(t)

	startDaemon(t, "containerd", `containerd --config "$TESTDATA/containerd.toml"`)
	awaitOutput(t, "ctr version", "Server")
	startDocker(t, "--bridge none --iptables=false --containerd /run/containerd/containerd.sock")
	run(t, `"$TESTDATA/build-images" "$REPO/packaging/Containerfile"; ctr -n k8s.io images import images.tar`)

	startDaemon(t, "kubelet", `kubelet --kubeconfig .kube/config --config "$TESTDATA/kubelet.yaml" --node-ip 10.244.0.1`)
	awaitOutput(t, "kubectl get nodes", " Ready")
	startDaemon(t, "kube-proxy", `kube-proxy --kubeconfig .kube/config --cluster-cidr 10.244.0.0/24 \
		--conntrack-max-per-core 0 --oom-score-adj 0`)
	startDaemon(t, "coredns", `coredns -conf "$TESTDATA/Corefile"`)
	run(t, `for name in volume{1..12}; do
			mkdir -p /var/lib/volumes/$name
			sed s/NAME/$name/ "$TESTDATA/volume.yaml"
		done | kubectl create -f -`)
	t.Log(run(t, "kubelet --version; containerd --version; coredns -version"))
}

func startControlPlane(t *testing.T) {
	t.Helper()
	run(t, `openssl genrsa -out accounts.key 2048
		echo test,admin,admin,system:masters >tokens.csv
		kubectl config set-cluster test --server https://127.0.0.1:6443 --insecure-skip-tls-verify
		kubectl config set-credentials admin --token test
		kubectl config set-context test --cluster test --user admin
		kubectl config use-context test`)
	startDaemon(t, "etcd", "etcd --unsafe-no-fsync")
	startDaemon(t, "kube-apiserver", `kube-apiserver --etcd-servers http://127.0.0.1:2379 --token-auth-file tokens.csv \
		--advertise-address 10.244.0.1 --service-cluster-ip-range 10.96.0.0/24 --service-account-issuer test \
		--service-account-key-file accounts.key --service-account-signing-key-file accounts.key`)
	awaitOutput(t, "kubectl get --raw /readyz", "ok")
	const flags = " --kubeconfig .kube/config --leader-elect=false --secure-port 0"
	startDaemon(t, "kube-controller-manager", "kube-controller-manager --flex-volume-plugin-dir /var/lib/volume-plugins"+flags)
	startDaemon(t, "kube-scheduler", "kube-scheduler"+flags)
}
