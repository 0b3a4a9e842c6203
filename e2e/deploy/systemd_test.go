//go:build deploy

package deploy

import (
	"strings"
	"testing"
)

// inContainer wraps a script so that it runs in the container.
func inContainer(script string) string {
	return `nsenter --all --target "$(pgrep -xo systemd)" env -u TMPDIR bash -euo pipefail -c '` + strings.ReplaceAll(script, `'`, `'\''`) + `'`
}

func showUnit(unit, property string) string {
	return inContainer("systemctl show --value -p " + property + " " + unit)
}

// bootContainer boots the system in ./root. It shares the test's network namespace.
func bootContainer(t *testing.T) {
	t.Helper()
	startDaemon(t, "nspawn", `systemd-nspawn --boot -D root --register=no --keep-unit --console=pipe --link-journal=no \
		--bind-ro="$UNKAI_DEPLOY_DIR:/packages"`)
	logOnFailure(t, inContainer("systemctl --failed; journalctl -n 40 | cut -c 1-300"))
	awaitOutput(t, showUnit("multi-user.target", "ActiveState")+" | grep -x active", "active")
}

func awaitServices(t *testing.T) {
	t.Helper()
	awaitOutput(t, inContainer("unkai health --metrics 127.0.0.1:11090; unkai health --metrics 127.0.0.1:11091"), "ready")
}

// installPackage starts a node with the shipped configuration, and a gateway on port 11212.
func installPackage(t *testing.T, name string) {
	t.Helper()
	run(t, inContainer("dpkg -i /packages/"+name+`.deb
		sed -i 's/^join = .*/join = ["127.0.0.1:11011"]/; s/:11211/:11212/' /etc/unkai-gateway.toml
		echo 'http = "off"' >>/etc/unkai-gateway.toml
		systemctl enable --now unkai unkai-gateway`))
	awaitServices(t)
}

// The Debian package runs under systemd in a container.
func TestSystemd(t *testing.T) {
	run(t, `mkdir root; tar -xf "$UNKAI_DEPLOY_DIR/debian.tar" -C root; systemctl --root root mask apt-daily{,-upgrade}.timer`)
	bootContainer(t)
	t.Log(run(t, inContainer("systemctl --version | sed -n 1p")))
	units := []string{"unkai", "unkai-gateway"}
	steady := load{address: "127.0.0.1:11212"}
	interrupted := load{address: steady.address, mayFail: true}

	runStep(t, "upgrade", func(t *testing.T) {
		var writes ledger
		installPackage(t, "previous")
		pid := run(t, showUnit("unkai", "MainPID"))
		writes.runUnderLoad(t, steady, func() { run(t, inContainer("dpkg -i --force-confold /packages/current.deb")) })
		expectOutput(t, showUnit("unkai", "MainPID"), pid)
		writes.runUnderLoad(t, interrupted, func() {
			run(t, inContainer("systemctl restart unkai unkai-gateway"))
			awaitServices(t)
			run(t, inContainer("unkai upgrade finish --yes"))
		})
		expectOutput(t, inContainer("readlink /proc/"+run(t, showUnit("unkai", "MainPID"))+"/exe"), "/usr/bin/unkai")
	})
	runStep(t, "remove", func(t *testing.T) {
		run(t, inContainer("dpkg --purge unkai; test -e /var/lib/unkai/topology; rm -r /var/lib/unkai"))
		for _, unit := range units {
			expectOutput(t, showUnit(unit, "ActiveState"), "inactive")
		}
	})
	runStep(t, "install", func(t *testing.T) { installPackage(t, "current") })

	var writes ledger
	for _, unit := range units {
		runStep(t, "reload "+unit, func(t *testing.T) {
			pid := run(t, showUnit(unit, "MainPID"))
			writes.runUnderLoad(t, steady, func() {
				run(t, inContainer("systemctl reload "+unit))
				awaitOutput(t, inContainer("journalctl -o cat _PID="+pid), "SIGHUP")
			})
			expectOutput(t, showUnit(unit, "MainPID"), pid)
		})
		runStep(t, "crash "+unit, func(t *testing.T) {
			writes.runUnderLoad(t, interrupted, func() {
				// The Go runtime exits after SIGSEGV as it does after a panic.
				run(t, inContainer("systemctl kill -s SEGV "+unit))
				awaitOutput(t, showUnit(unit, "NRestarts"), "1")
				awaitOutput(t, inContainer("journalctl -o cat -u "+unit), "code=killed, status=6/ABRT") // Not "code=dumped"
				awaitServices(t)
				run(t, inContainer("systemctl kill -s KILL "+unit))
				awaitOutput(t, showUnit(unit, "NRestarts"), "2")
				awaitServices(t)
			})
			expectOutput(t, showUnit(unit, "LimitCORE"), "0")
		})
	}
	runStep(t, "backup", func(t *testing.T) {
		writes.runUnderLoad(t, steady, func() {
			run(t, inContainer(`systemctl enable --now unkai-backup.timer
				systemctl start unkai-backup
				unkai restore /var/lib/unkai-backup --dry-run`))
		})
	})
	runStep(t, "invalid configuration", func(t *testing.T) {
		for _, unit := range units {
			run(t, inContainer("echo 'no-such-setting = 1' >>/etc/"+unit+".toml; systemctl restart --no-block "+unit))
			awaitOutput(t, showUnit(unit, "SubState"), "failed") // Not "auto-restart"
			expectOutput(t, showUnit(unit, "ExecMainStatus"), "2")
		}
	})
	// The files in /etc are still invalid, and the backup directory belongs to the earlier cluster.
	runStep(t, "folders of init", func(t *testing.T) {
		run(t, inContainer(`systemctl stop unkai unkai-gateway
			rm -r /var/lib/unkai
			unkai init /root/cluster --nodes 127.0.0.1 --gateways 127.0.0.2
			cp /root/cluster/127.0.0.2/* /etc/unkai
			cp /root/cluster/127.0.0.1/* /etc/unkai
			systemctl start unkai unkai-gateway
			timeout 120 unkai nodes --wait 1 --config /root/cluster/operator.toml`))
		awaitOutput(t, inContainer("unkai health --metrics 127.0.0.2:11091"), "ready")
		run(t, inContainer("systemctl start unkai-backup"))
		awaitOutput(t, inContainer("journalctl -o cat -u unkai-backup"), "1 backup of another cluster")
		run(t, inContainer(`unkai init /root/cluster
			cp --remove-destination /root/cluster/127.0.0.1/* /etc/unkai
			systemctl reload unkai`))
		awaitOutput(t, inContainer("journalctl -o cat -t unkai"), "reloaded the certificate")
	})
	runStep(t, "data on another disk", testDataOnAnotherDisk)
}

// testDataOnAnotherDisk moves the data of the node from "unkai init", as docs/INSTALLING.md describes.
func testDataOnAnotherDisk(t *testing.T) {
	const asOperator = " --config /root/cluster/operator.toml"
	run(t, inContainer("unkai set greeting hello"+asOperator))
	run(t, inContainer(`systemctl stop unkai
		install -d -o unkai -g unkai -m 700 /srv/unkai
		cp -a /var/lib/unkai/. /srv/unkai
		rm -r /var/lib/unkai
		sed -i 's,^data = .*,data = "/srv/unkai",' /etc/unkai/node.toml
		mkdir -p /etc/systemd/system/unkai.service.d
		printf '[Unit]\nRequiresMountsFor=/srv/unkai\n' >/etc/systemd/system/unkai.service.d/override.conf
		systemctl daemon-reload
		systemctl start unkai
		timeout 120 unkai nodes --wait 1`+asOperator))
	run(t, showUnit("unkai", "RequiresMountsFor")+" | grep /srv/unkai")
	expectOutput(t, inContainer("unkai get greeting"+asOperator), "hello")
}
