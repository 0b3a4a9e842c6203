//go:build deploy

package deploy

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

const (
	rollout     = "timeout 8m kubernetes/rollout"
	nodePods    = " pods -l app.kubernetes.io/component=node "
	gatewayPods = " pods -l app.kubernetes.io/component=gateway "
	unkai       = "kubectl exec unkai-0 -- unkai "
)

// deployment is the state that the Kubernetes scenarios share.
type deployment struct {
	ledger
	gateway string // The address of the Service unkai-gateway
}

// The manifests and the procedures of docs/INSTALLING.md work while clients use the gateways.
func TestKubernetes(t *testing.T) {
	startKubernetes(t)
	logOnFailure(t, `kubectl get pods -o wide; kubectl events | tail -n 15
		for pod in $(kubectl get pods -o name); do kubectl logs --prefix --all-containers --tail 15 $pod | cut -c 1-400; done`)
	run(t, `cp -r "$REPO/packaging/kubernetes" "$TESTDATA/kustomization.yaml" .
		sed -i 's/registry.example.com/localhost/; s/VERSION/current/; s/# - backup/- backup/' kubernetes/*.yaml
		head -c 32 /dev/urandom | base64 >peer.key
		current/out/unkai gateway key --peer-key peer.key >gateway.key
		kubectl create secret generic unkai-peer-key --from-file=peer.key
		kubectl create secret generic unkai-gateway-key --from-file=gateway.key`)
	d := new(deployment)
	runStep(t, "first start", d.testFirstStart)
	runStep(t, "rolling update", d.withoutFailures(testRollingUpdate))
	runStep(t, "gateway rollout", d.testGatewayRollout)
	runStep(t, "login", d.testLogin)
	runStep(t, "eviction", d.withoutFailures(testEviction))
	runStep(t, "update while a pod is down", d.withoutFailures(testUpdateWhilePodIsDown))
	runStep(t, "broken update", d.withoutFailures(testBrokenUpdate))
	runStep(t, "lost volume", d.withoutFailures(testLostVolume))
	runStep(t, "scale up and down", d.withoutFailures(testScaling))
	runStep(t, "restart of all pods", d.testRestartOfAllPods)
	runStep(t, "damaged stores", d.testDamagedStores)
	runStep(t, "sidecar", testSidecar)
	runStep(t, "backup and restore", d.testBackupAndRestore)
}

// withoutFailures returns a scenario during which no client request may fail.
func (d *deployment) withoutFailures(scenario func(*testing.T)) func(*testing.T) {
	return func(t *testing.T) {
		d.runUnderLoad(t, load{address: d.gateway}, func() { scenario(t) })
	}
}

func awaitCluster(t *testing.T, nodes int) {
	t.Helper()
	run(t, rollout)
	awaitOutput(t, unkai+"status", fmt.Sprintf("healthy: %d nodes, tolerates 1 node failure", nodes))
}

func awaitGateways(t *testing.T) {
	t.Helper()
	run(t, "kubectl rollout status deployment/unkai-gateway --timeout 3m")
	awaitOutput(t, "kubectl get"+gatewayPods+"-o name | wc -l", "2")
	awaitOutput(t, `printf 'get k\r\nquit\r\n' | curl -sS -m 5 telnet://`+gatewayAddress(t), "END")
}

func gatewayAddress(t *testing.T) string {
	t.Helper()
	return run(t, "kubectl get service unkai-gateway -o jsonpath={.spec.clusterIP}:11211")
}

// deleteObjects waits until the UIDs of some pods or claims are gone. The wait of "kubectl delete" can
// hang if the StatefulSet recreates an object with the same name.
func deleteObjects(t *testing.T, objects string) {
	t.Helper()
	const printUIDs = " --no-headers -o custom-columns=:metadata.uid"
	uids := strings.Fields(run(t, "kubectl get "+objects+printUIDs))
	run(t, "kubectl delete --wait=false "+objects)
	for _, uid := range uids {
		awaitOutput(t, "uids=$(kubectl get pods,pvc"+printUIDs+"); [[ $uids != *"+uid+"* ]]", "")
	}
}

func evictPod(pod string) string {
	return fmt.Sprintf(`kubectl create --raw /api/v1/namespaces/default/pods/%s/eviction -f - \
		<<<'{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "%[1]s"}}'`, pod)
}

// identifyPods returns a command whose output changes when one of the pods is deleted.
func identifyPods(pods string) string {
	return "kubectl get pods " + pods + " -o custom-columns=:.metadata.uid,:.metadata.deletionTimestamp"
}

// testFirstStart starts the previous release, so that the rolling update is an upgrade.
// testBackupAndRestore covers the first start of this release.
func (d *deployment) testFirstStart(t *testing.T) {
	// The manifests must apply on top of the previous release's.
	run(t, `sed 's/replicas: 3/replicas: 0/; s,image: unkai,image: localhost/unkai:previous,' "$UNKAI_DEPLOY_DIR/previous-nodes.yaml" | kubectl apply -f -`)
	run(t, "kubectl kustomize | sed s/unkai:current/unkai:previous/ | kubectl apply -f -")
	d.gateway = gatewayAddress(t)
	d.awaitStartUnderLoad(t)
}

func (d *deployment) awaitStartUnderLoad(t *testing.T) {
	t.Helper()
	// A connection attempt before kube-proxy knows the Service leaves a conntrack entry without NAT.
	// For two minutes, that entry would break any connection with the same source port.
	awaitOutput(t, "iptables-save", strings.TrimSuffix(d.gateway, ":11211")+"/32")
	d.runUnderLoad(t, load{address: d.gateway, mayFail: true}, func() {
		awaitCluster(t, 3)
		awaitGateways(t)
	})
}

func testRollingUpdate(t *testing.T) {
	run(t, "kubectl set image statefulset/unkai unkai=localhost/unkai:current")
	t.Log(run(t, rollout))
	expectOutput(t, "kubectl get"+nodePods+"--no-headers -o custom-columns=:.spec.containers[0].image | sort -u", "localhost/unkai:current")
}

// A gateway closes its connections when it stops, but no new connection is refused.
func (d *deployment) testGatewayRollout(t *testing.T) {
	d.runUnderLoad(t, load{address: d.gateway, reconnect: true}, func() {
		run(t, "kubectl apply -k .")
		awaitGateways(t)
		run(t, unkai+"upgrade finish --yes")
	})
	ip := run(t, "kubectl get"+gatewayPods+"-o jsonpath={.items[0].status.podIP}")
	expectClosedPort(t, ip+":11080")
	run(t, "curl -fsS -H 'Host: unkai-gateway' http://"+ip+":11090/metrics")
	expectOutput(t, "redis-cli -h "+strings.TrimSuffix(d.gateway, ":11211")+" set greeting hello", "OK")
}

// The test's gateways also serve anonymous clients, so only the reply to AUTH shows that a login works.
func (d *deployment) testLogin(t *testing.T) {
	login := run(t, unkai+"user add app")
	host := strings.TrimSuffix(d.gateway, ":11211")
	awaitOutput(t, "redis-cli -h "+host+" auth "+login+" | grep -x OK", "OK")
}

func expectClosedPort(t *testing.T, address string) {
	t.Helper()
	expectFailure(t, "curl -v -m 5 http://"+address, "Connection refused")
}

// Like a drain, the test evicts each pod as soon as the disruption budget allows it.
func testEviction(t *testing.T) {
	for i := range 3 {
		awaitOutput(t, evictPod(fmt.Sprint("unkai-", i)), "Success")
		expectFailure(t, evictPod(fmt.Sprint("unkai-", (i+1)%3)), "disruption budget")
	}
	awaitCluster(t, 3)
}

func testUpdateWhilePodIsDown(t *testing.T) {
	others := identifyPods("unkai-1 unkai-2")
	before := run(t, others)
	run(t, "kubectl cordon machine")
	deleteObjects(t, "pod/unkai-0")
	awaitOutput(t, "kubectl get pod unkai-0", "Pending")
	run(t, "kubectl rollout restart statefulset/unkai")
	startDaemon(t, "rollout", "kubernetes/rollout")
	awaitOutput(t, "cat rollout.log", "waiting for unkai-0: 2 of 3")
	awaitOutput(t, "kubectl get statefulset unkai -o jsonpath={.status.updatedReplicas}", "1")
	expectFailure(t, evictPod("unkai-2"), "disruption budget")
	expectOutput(t, others, before)
	run(t, "kubectl uncordon machine")
	awaitOutput(t, "cat rollout.log", "all 3 pods are up to date")
}

// A setting with which no node starts takes down one pod, and can be reverted.
func testBrokenUpdate(t *testing.T) {
	others := identifyPods("unkai-0 unkai-1")
	before := run(t, others)
	run(t, "kubectl set env statefulset/unkai UNKAI_CACHE=invalid")
	startDaemon(t, "broken-rollout", "kubernetes/rollout")
	awaitOutput(t, "kubectl get pod unkai-2 -o jsonpath={..lastState.terminated.exitCode}", "2")
	run(t, "kubectl rollout undo statefulset/unkai")
	awaitOutput(t, "cat broken-rollout.log", "all 3 pods are up to date")
	expectOutput(t, others, before)
}

func testLostVolume(t *testing.T) {
	deleteObjects(t, "pvc/data-unkai-1 pod/unkai-1")
	awaitOutput(t, "kubectl exec unkai-1 -- unkai health", "ready")
	// The node serves clients, but the kubelet's probes must keep failing.
	expectFailure(t, "kubectl wait pod/unkai-1 --for condition=Ready --timeout 25s", "timed out")
	expectFailure(t, evictPod("unkai-2"), "disruption budget")

	t.Log(run(t, unkai+"nodes"))
	// The command runs in the background, so that only the disruption budget delays the eviction.
	const replace = unkai + "replace unkai-1 unkai-1 --disk-lost --yes --wait"
	startDaemon(t, "replace", "bash -c '"+replace+"; echo exit code $?'")
	awaitOutput(t, evictPod("unkai-2"), "Success")
	awaitCluster(t, 3)
	awaitOutput(t, "cat replace.log", "exit code 0")
}

func testScaling(t *testing.T) {
	run(t, "kubectl scale statefulset/unkai --replicas 4")
	awaitCluster(t, 4)
	run(t, unkai+"jobs --wait")
	run(t, unkai+"detach unkai-3 --yes --wait")
	run(t, "kubectl scale statefulset/unkai --replicas 3; kubectl delete pvc data-unkai-3")
	awaitCluster(t, 3)
}

// All pods return at new addresses, and none waits for another's readiness.
func (d *deployment) testRestartOfAllPods(t *testing.T) {
	d.runUnderLoad(t, load{address: d.gateway, mayFail: true}, func() {
		deleteObjects(t, nodePods)
		awaitCluster(t, 3)
		awaitGateways(t)
	})
}

// Nodes that wait for an operator are not ready, and the liveness probe does not restart them.
func (d *deployment) testDamagedStores(t *testing.T) {
	// A restart moves all writes out of the WALs, so the recovery can return every key.
	deleteObjects(t, nodePods)
	awaitCluster(t, 3)
	run(t, "kubectl scale statefulset/unkai --replicas 0")
	awaitOutput(t, "kubectl get"+nodePods+"-o name | wc -l", "0")
	run(t, "rm /var/lib/volumes/*/store/*.log; kubectl scale statefulset/unkai --replicas 3")
	awaitOutput(t, "kubectl get"+nodePods+"| grep -c Running", "3")
	// The liveness probe allows 60 seconds.
	expectFailure(t, "kubectl wait pod/unkai-0 --for condition=Ready --timeout 80s", "timed out")
	t.Log(run(t, unkai+"recover --yes"))
	run(t, "kubectl wait"+nodePods+"--for condition=Ready --timeout 120s")
	run(t, unkai+"recover --acknowledge --yes")
	awaitCluster(t, 3)
	awaitGateways(t)
	expectOutput(t, "kubectl get"+nodePods+"-o jsonpath={..restartCount}", "0 0 0")
	checkKeys(t, d.gateway, d.keys)
}

func testSidecar(t *testing.T) {
	run(t, `kubectl create deployment app --image localhost/pause:test --replicas 0
		kubectl patch deployment app --patch-file kubernetes/sidecar.yaml
		kubectl scale deployment app --replicas 1
		kubectl rollout status deployment app --timeout 3m`)
	expectOutput(t, `kubectl exec deployment/app -- sh -c 'printf "set k 0 0 1\r\nv\r\nquit\r\n" | nc 127.0.0.1 11211'`, "STORED")
	ip := run(t, "kubectl get pods -l app=app -o jsonpath={.items[0].status.podIP}")
	expectClosedPort(t, ip+":11211")
	expectClosedPort(t, ip+":11080")
	run(t, "kubectl delete deployment app")
}

// The CronJob uploads to an S3 server. The upload is restored into a new cluster.
func (d *deployment) testBackupAndRestore(t *testing.T) {
	run(t, `mkdir -p s3/my-bucket; cp "$TESTDATA/rclone.conf" .`)
	startDaemon(t, "s3", "rclone serve s3 s3 --addr 10.244.0.1:9000 --auth-key test,test")
	backedUp := slices.Clone(d.keys)
	runStep(t, "backup", d.withoutFailures(func(t *testing.T) {
		forwardAdminPort(t)
		run(t, `current/out/unkai user add backup --can backup --save backup.login
			kubectl create secret generic unkai-backup --from-file=backup.login --from-file=rclone.conf
			kubectl create job backup-now --from cronjob/unkai-backup
			kubectl wait job/backup-now --for condition=complete --timeout 3m`)
		awaitOutput(t, "curl -fsS http://127.0.0.1:11080/metrics", "\nunkai_backup_last_success_timestamp_seconds")
	}))

	run(t, "kubectl delete -k .; kubectl delete pvc --all; kubectl apply -k .")
	restored := &deployment{gateway: gatewayAddress(t)}
	restored.awaitStartUnderLoad(t)
	runStep(t, "restore", restored.withoutFailures(func(t *testing.T) {
		forwardAdminPort(t)
		run(t, `rclone --config rclone.conf copy "s3:my-bucket/unkai/$(ls s3/my-bucket/unkai)" downloaded`)
		t.Log(run(t, "current/out/unkai restore downloaded"))
		checkKeys(t, restored.gateway, backedUp)
	}))
}

// forwardAdminPort makes a node reachable at the commands' default addresses.
func forwardAdminPort(t *testing.T) {
	t.Helper()
	startDaemon(t, "port-forward", "kubectl port-forward unkai-0 11080 11211")
	awaitOutput(t, "current/out/unkai health", "ready")
}
