package clustercmd

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
	"unkai/internal/node"
)

// maxHealthResponse limits the bytes read from /readyz, because the address may belong to another server. The
// rest of a longer response is ignored.
const maxHealthResponse = 4 << 10

func newHealthCommand(app *command.App) *cobra.Command {
	var httpAddr, metricsAddr string
	var asJSON bool
	opts := new(command.Options)
	cmd := &cobra.Command{
		Use:   "health",
		Short: "Check that one node or gateway is ready",
		Long: `Request /readyz from one node or gateway. Exit with 0 if it serves clients, and
with 1 otherwise. The command is for health checks in containers. It tries plain
HTTP without credentials first, and then TLS if the --tls-* settings allow it.

For the health of the whole cluster, use 'unkai status'.`,
		Example: `  unkai health
  unkai health --metrics 127.0.0.1:11090`,
		Args: cobra.NoArgs,
	}
	f := cmd.Flags()
	f.StringVar(&httpAddr, "http", node.DefaultConfig().HTTP, "HTTP address of the node or gateway")
	f.StringVar(&metricsAddr, "metrics", "", "its --metrics address, to use instead of --http")
	f.BoolVar(&asJSON, "json", false, "print JSON")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		explicitHTTP := f.Changed("http") && !f.Changed("metrics") // A flag overrides UNKAI_METRICS
		if metricsAddr == command.Off || explicitHTTP {
			metricsAddr = ""
		}
		client := opts.Client.At(command.ReplaceWildcard(cmp.Or(metricsAddr, httpAddr)))
		if strings.Contains(client.Address, ",") {
			return command.UsageErrorf("this command checks one server: pass one address with --http")
		}
		message, err := checkReady(cmd.Context(), client.HostPort(), nil)
		if errors.Is(err, errUnexpectedResponse) {
			if tlsConfig, tlsErr := client.TLSConfig(strings.HasPrefix(client.Address, "https://")); tlsErr != nil {
				err = tlsErr
			} else if tlsConfig != nil {
				message, err = checkReady(cmd.Context(), client.HostPort(), tlsConfig)
			}
		}
		if err != nil {
			message = err.Error()
		}
		var printErr error
		if asJSON {
			printErr = json.NewEncoder(app.Out).Encode(struct {
				Ready   bool   `json:"ready"`
				Message string `json:"message"`
			}{err == nil, message})
		} else if err == nil {
			printErr = app.Printf("%s\n", render.Wrap(message, "  "))
		}
		return cmp.Or(err, printErr)
	}
	return opts.BindConnection(app, cmd)
}

var errUnexpectedResponse = errors.New("unexpected response")

// checkReady requests /readyz from address. It returns the response's text, or an error unless the
// server is ready.
func checkReady(ctx context.Context, address string, tlsConfig *tls.Config) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, adminclient.ReadTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, adminclient.BaseURL(address, tlsConfig)+"/readyz", nil)
	if err != nil {
		return "", command.UsageErrorf("invalid address %q: must be HOST:PORT", address)
	}
	// A bare transport uses no proxy and follows no redirect.
	resp, err := (&http.Transport{DisableKeepAlives: true, TLSClientConfig: tlsConfig}).RoundTrip(req)
	if err != nil {
		return "", fmt.Errorf("no response from %s: %w", address, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxHealthResponse))
	if err != nil {
		return "", fmt.Errorf("read the response from %s: %w", address, err)
	}
	text := humanize.Printable(strings.TrimSpace(string(body)))
	switch {
	case resp.StatusCode == http.StatusOK && strings.HasPrefix(text, "ready"):
		return text, nil
	case resp.StatusCode == http.StatusServiceUnavailable:
		return "", fmt.Errorf("%s: %s", address, text)
	}
	return "", fmt.Errorf("%w from %s (status %d): pass the server's --metrics address, or --tls-ca if it requires TLS",
		errUnexpectedResponse, address, resp.StatusCode)
}
