package loader

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"time"

	"unkai/internal/connect/netclient"
	"unkai/internal/core/routes"
)

// ErrLoginRequired means that a server rejects clients without credentials.
var ErrLoginRequired = errors.New("the cluster requires authentication: pass --login")

// statsTimeout limits all commands of one RequestStats call together.
const statsTimeout = 5 * time.Second

// parseStat returns 0 for a missing statistic.
func parseStat(stats map[string]string, name string) int64 {
	n, _ := strconv.ParseInt(stats[name], 10, 64)
	return n
}

// RequestStats returns the merged replies to stats commands, and the server's IP address and port.
func RequestStats(
	ctx context.Context, cfg *netclient.Config, endpoint string, requests ...string,
) (stats map[string]string, remote string, err error) {
	c, err := netclient.Connect(ctx, cfg, endpoint)
	if err != nil {
		return nil, "", err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(statsTimeout)); err != nil {
		return nil, "", err
	}
	stats, r := map[string]string{}, bufio.NewReader(c)
	for _, request := range requests {
		reply, err := netclient.ReadStats(c, r, request)
		if errors.Is(err, netclient.ErrLoginRequired) {
			return nil, "", ErrLoginRequired
		}
		if err != nil {
			return nil, "", fmt.Errorf("%s failed: %w", request, err)
		}
		maps.Copy(stats, reply)
	}
	return stats, c.RemoteAddr().String(), nil
}

// FindRoutes returns the routing table of the first endpoint that supplies one, or nil. It ignores errors, because
// the Loader reports an endpoint that fails.
func FindRoutes(ctx context.Context, cfg *Config) *routes.Table {
	for _, endpoint := range cfg.Endpoints {
		if table, err := netclient.FetchRoutes(ctx, &cfg.Client, endpoint); err == nil && table != nil {
			return table
		}
	}
	return nil
}
