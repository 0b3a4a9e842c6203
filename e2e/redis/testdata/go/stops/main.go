// Usage: stops HOST PORT KEY. It increments the key until "stop" exists, and prints the number of results.
package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
)

func main() {
	logging.Disable()
	ctx := context.Background()
	client := redis.NewClient(&redis.Options{Addr: net.JoinHostPort(os.Args[1], os.Args[2])})
	results := 0
	for client.Exists(ctx, "stop").Val() == 0 {
		for range 10 {
			commands, err := client.Pipelined(ctx, func(p redis.Pipeliner) error {
				for range 600 {
					p.Incr(ctx, os.Args[3])
				}
				return nil
			})
			for _, command := range commands {
				if command.(*redis.IntCmd).Val() > 0 {
					results++
				}
			}
			if err != nil {
				time.Sleep(50 * time.Millisecond)
			}
		}
	}
	fmt.Println(results)
}
