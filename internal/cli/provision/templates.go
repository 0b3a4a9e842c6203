package provision

import (
	"fmt"
	"net"
	"strconv"
	"strings"

	"unkai/internal/api"
)

// These are the configuration files that 'unkai init' generates. Each value that depends on the request is
// on a line of its own, and the number of lines is fixed. mergeEdits needs both.

// ConfigDirPrefix starts a path that is relative to the configuration file.
const ConfigDirPrefix = "${CONFIG_DIR}/"

const (
	peerPort           = "11011"
	httpPort           = "11080"
	metricsPort        = "11090"
	gatewayMetricsPort = "11091"
)

const initialUsersHeader = "# The first users of the cluster. To change the users later, use 'unkai user'.\n"

const nodeConfig = `# The node on %[1]s. Copy this folder's files to /etc/unkai on that host.
# 'unkai init' keeps your edits. For all settings, see 'unkai serve --help'.

data = "/var/lib/unkai"

# The ports for clients and operators require TLS and a login.
listen = %[2]q
redis = %[3]q
http = %[4]q

# The metrics port requires no login. Restrict it with a firewall.
metrics = %[5]q

peer = %[6]q
advertise-peer = %[7]q
join = [%[8]s]
expect = %[9]d

tls-cert = "${CONFIG_DIR}/node.crt"
tls-key = "${CONFIG_DIR}/node.key"
tls-ca = "${CONFIG_DIR}/ca.crt"
initial-users = "${CONFIG_DIR}/initial-users"

%[10]s`

const gatewayConfig = `# The gateway on %[1]s. Copy this folder's files to /etc/unkai on that host.
# 'unkai init' keeps your edits. For all settings, see 'unkai gateway --help'.

join = [%[2]s]

# Applications on this host need no TLS. They must log in, unless default-user is set.
listen = %[3]q
redis = %[4]q
http = %[5]q

# The metrics port requires no login. Restrict it with a firewall.
metrics = %[6]q

tls-cert = "${CONFIG_DIR}/gateway.crt"
tls-key = "${CONFIG_DIR}/gateway.key"
tls-ca = "${CONFIG_DIR}/ca.crt"

%[7]s`

const flushConfig = `# Let flush_all, FLUSHDB and FLUSHALL clear only caches, and no durable keys.
disable-flush-all = true
# If this is set, they clear only the keys with this prefix, even outside a cache.
flush-prefix = %q
`

const connectionConfig = `# %s
http = [%s]
login = "${CONFIG_DIR}/%s"
tls-ca = "${CONFIG_DIR}/ca.crt"
`

const prometheusConfig = `# Copy this folder's files to /etc/prometheus, or merge this file into your own.
# The nodes list the targets, so Prometheus follows new and replaced hosts.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [unkai-alerts.yml]
scrape_configs:
  - job_name: unkai
    scheme: https
    tls_config: &node {ca_file: unkai-ca.crt, server_name: ` + nodeName + `}
    http_sd_configs: [%s]
    # A node that is down cannot update its list, so it must not list itself.
    relabel_configs:
      - {source_labels: [` + api.LabelRedundant + `], regex: "true", action: drop}
  - job_name: unkai-gateway
    scheme: https
    tls_config: {ca_file: unkai-ca.crt, server_name: ` + gatewayName + `}
    http_sd_configs: [%s]
`

// listenAddress returns the address on which a host opens a port. That is defaultHost, unless the host is
// a loopback address: such hosts share one machine.
func listenAddress(host, defaultHost, port string) string {
	if net.ParseIP(host).IsLoopback() {
		return net.JoinHostPort(host, port)
	}
	return net.JoinHostPort(defaultHost, port)
}

// formatNodes formats the address of one port of each node, separated by commas.
func (r *run) formatNodes(port string, format func(address string) string) string {
	var all []string
	for _, host := range r.state.Nodes {
		all = append(all, format(net.JoinHostPort(host, port)))
	}
	return strings.Join(all, ", ")
}

// formatNodeConfig listens on all interfaces, because a host's own name may resolve to a loopback address.
func (r *run) formatNodeConfig(host string) string {
	open := func(port string) string { return listenAddress(host, "", port) }
	return fmt.Sprintf(nodeConfig, host, open("11211"), open("6379"), open(httpPort), open(metricsPort),
		open(peerPort), net.JoinHostPort(host, peerPort), r.formatNodes(peerPort, strconv.Quote), len(r.state.Nodes),
		fmt.Sprintf(flushConfig, r.state.FlushPrefix))
}

func (r *run) formatGatewayConfig(host string) string {
	local := func(port string) string { return listenAddress(host, "127.0.0.1", port) }
	return fmt.Sprintf(gatewayConfig, host, r.formatNodes(peerPort, strconv.Quote),
		local("11211"), local("6379"), local(httpPort),
		listenAddress(host, "", gatewayMetricsPort), fmt.Sprintf(flushConfig, r.state.FlushPrefix))
}

func (r *run) formatConnection(comment, login string) string {
	return fmt.Sprintf(connectionConfig, comment, r.formatNodes(httpPort, strconv.Quote), login)
}

func (r *run) formatPrometheusConfig() string {
	discovery := func(kind string) string {
		return r.formatNodes(metricsPort, func(address string) string {
			return fmt.Sprintf(`{url: "https://%s/v1/targets/%s", refresh_interval: 15s, tls_config: *node}`,
				address, kind)
		})
	}
	return fmt.Sprintf(prometheusConfig, discovery("nodes"), discovery("gateways"))
}
