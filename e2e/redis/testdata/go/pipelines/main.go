// Command pipelines takes the arguments HOST PORT. See e2e/redis/conflicts_test.go.
package main

import (
	"context"
	"fmt"
	"net"
	"os"

	"github.com/redis/go-redis/v9"
)

func main() {
	ctx := context.Background()
	client := redis.NewClient(&redis.Options{Addr: net.JoinHostPort(os.Args[1], os.Args[2])})
	for mode, batch := range []redis.Pipeliner{client.Pipeline(), client.TxPipeline()} {
		for round := range 30 { // The server does not always receive a pipeline in one read
			for i := range 3 {
				if i == round%3 {
					batch.Set(ctx, "full:key", make([]byte, 100_000), 0)
				} else {
					batch.Incr(ctx, fmt.Sprintf("count:%d:%d:%d", mode, round, i))
				}
			}
			_, err := batch.Exec(ctx)
			fmt.Println(err)
		}
	}
}
