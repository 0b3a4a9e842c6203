package gateway

import (
	"context"
	"fmt"
	"net"

	"unkai/internal/security/certs"
	"unkai/internal/server/redis"
)

// bindRedis reserves the Redis port, if it is enabled. The port refuses connections until serveRedis.
func (gw *Gateway) bindRedis() error {
	if gw.cfg.Redis.Listen == "" {
		return nil
	}
	l, err := gw.cfg.OpenListener(gw.cfg.Redis.Listen)
	if err != nil {
		return fmt.Errorf("listen for Redis clients: %w; choose another address with --redis", err)
	}
	l.Pause()
	gw.redisListener = l
	return nil
}

func (gw *Gateway) serveRedis() error {
	if gw.redisListener == nil {
		return nil
	}
	server := redis.New(gw.clients, redis.Config{
		Settings:  gw.cfg.Redis,
		Network:   gw.network,
		Peers:     gw.health.Peers,
		Topology:  gw.watcher.View,
		KeyPrefix: gw.cfg.Prefix,
		Timeout:   gw.cfg.RequestTimeout,
		SlowLog:   &gw.slowLog,
	})
	gw.process.Go(func(context.Context) {
		listener := gw.certs.WrapListener(gw.redisListener, certs.PortClients, gw.cfg.MaxConns)
		if err := gw.clients.Serve(listener, server.NewConn); err != nil {
			gw.process.Fail(fmt.Errorf("serve Redis clients: %w", err))
		}
	})
	if err := gw.redisListener.Resume(); err != nil {
		return fmt.Errorf("listen for Redis clients: %w", err)
	}
	return nil
}

// RedisAddr returns the address for Redis clients, or nil if that port is disabled.
func (gw *Gateway) RedisAddr() net.Addr {
	if gw.redisListener == nil {
		return nil
	}
	return gw.redisListener.Addr()
}
