//go:build deploy

package deploy

import "testing"

const compose = `docker-compose -f "$REPO/packaging/compose.yaml" `

// Docker builds the Containerfile and runs the Compose file, both unchanged.
func TestCompose(t *testing.T) {
	startDocker(t, "")
	t.Log(run(t, "dockerd --version; docker-compose version"))
	run(t, `docker import -c 'ENV PATH=/go/bin HOME=/root TMPDIR=/out GOFLAGS=-pgo=off GOPROXY=file:///go/modules/cache/download' \
		"$UNKAI_DEPLOY_DIR/golang.tar" "$(sed -n 's/^ARG GO_IMAGE=//p' "$REPO/packaging/Containerfile")"`)
	logOnFailure(t, compose+"logs --tail 20")
	awaitHealthy := func(t *testing.T) {
		awaitOutput(t, "docker ps -q --filter health=healthy | wc -l", "3")
		awaitOutput(t, compose+"exec unkai1 unkai nodes --wait 3", "healthy: 3 nodes")
	}
	var writes ledger
	runStep(t, "up", func(t *testing.T) {
		run(t, compose+"up -d")
		awaitHealthy(t)
		run(t, "curl -fsS http://localhost:11080/v1/status http://localhost:11081/v1/status http://localhost:11082/v1/status")
		expectFailure(t, "curl -fsS -H 'Host: pages.example' http://127.0.0.1:11080/v1/status", "421")
	})
	runStep(t, "Redis port", func(t *testing.T) {
		run(t, "docker run -d --name single -v single:/data -e UNKAI_REDIS=:6379 -p 127.0.0.1:6379:6379 unkai")
		awaitOutput(t, "docker exec single unkai health", "ready")
		expectOutput(t, "redis-cli set greeting hello | grep -o NOAUTH", "NOAUTH")
		login := run(t, "docker exec single unkai user add app 2>/dev/null")
		expectOutput(t, "redis-cli --no-auth-warning -u redis://"+login+"@127.0.0.1 set greeting hello", "OK")
		run(t, "docker rm -f single")
	})
	runStep(t, "restart", func(t *testing.T) {
		writes.runUnderLoad(t, load{address: "127.0.0.1:11211"}, func() {
			run(t, compose+"restart unkai2")
			awaitHealthy(t)
		})
	})
	runStep(t, "crash", func(t *testing.T) {
		writes.runUnderLoad(t, load{address: "127.0.0.1:11212", mayFail: true}, func() {
			run(t, `pid="$(docker inspect -f '{{.State.Pid}}' unkai-unkai3-1)"; ((pid > 1)); kill -KILL "$pid"`)
			awaitOutput(t, "docker inspect -f '{{.RestartCount}}' unkai-unkai3-1", "1")
			awaitHealthy(t)
		})
	})
	runStep(t, "down and up", func(t *testing.T) {
		writes.runUnderLoad(t, load{address: "127.0.0.1:11213", mayFail: true}, func() {
			run(t, compose+"down")
			run(t, compose+"up -d")
			awaitHealthy(t)
		})
	})
	// This step comes last, because Compose would not build an image that already exists.
	runStep(t, "without Compose", func(t *testing.T) {
		run(t, compose+"down")
		run(t, `cd "$REPO"; docker build -f packaging/Containerfile -t unkai .`)
		run(t, "docker run -d --name unkai -v unkai:/data -p 127.0.0.1:11211:11211 unkai")
		awaitOutput(t, "docker exec unkai unkai health", "ready")
		expectOutput(t, "docker exec unkai unkai user add app | cut -d : -f 1", "app")
		run(t, "docker rm -f unkai")
	})
}
