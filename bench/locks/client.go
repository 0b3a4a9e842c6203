package main

import (
	"net"
	"time"

	"github.com/redis/go-redis/v9"

	"unkai/bench/internal/system"
)

const clientTimeout = time.Second

// client is one application process. With Valkey it follows the sentinels. With Unkai it moves to the
// next node after an error. It never resends a command, which could apply an increment twice. It sends no
// WAIT, so Valkey acknowledges a write before a replica has it.
type client struct {
	endpoints []*redis.Client
	failures  int // The caller increments it after an error, which selects the next endpoint
}

// connect returns a client of the given nodes, in order of preference.
func connect(s *system.Server, nodes ...int) *client {
	options := redis.UniversalOptions{
		MaxRetries:            -1,
		DialerRetries:         1,
		DialTimeout:           clientTimeout,
		ReadTimeout:           clientTimeout,
		ContextTimeoutEnabled: true,
	}
	c := new(client)
	if s.Kind == system.Valkey {
		options.MasterName = system.SentinelMaster
		for _, node := range nodes {
			options.Addrs = append(options.Addrs, s.Admin[node])
		}
		c.endpoints = append(c.endpoints, redis.NewFailoverClient(options.Failover()))
		return c
	}
	for _, node := range nodes {
		options.Addrs = []string{net.JoinHostPort(s.Hosts[node].IP, redisPort)}
		c.endpoints = append(c.endpoints, redis.NewClient(options.Simple()))
	}
	return c
}

func (c *client) current() *redis.Client { return c.endpoints[c.failures%len(c.endpoints)] }

func (c *client) close() {
	for _, endpoint := range c.endpoints {
		_ = endpoint.Close() // The server may be dead.
	}
}
