// Usage: sentinel PREFIX HOST... It prints each acknowledged key.
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
)

func main() {
	logging.Disable()
	options := &redis.FailoverOptions{MasterName: "mymaster"}
	for _, host := range os.Args[2:] {
		options.SentinelAddrs = append(options.SentinelAddrs, host+":26379")
	}
	client := redis.NewFailoverClient(options)
	for i := range 100_000 {
		key := fmt.Sprint(os.Args[1], ":", i)
		if err := client.Set(context.Background(), key, 1, 0).Err(); err != nil {
			fmt.Fprintln(os.Stderr, err)
		} else {
			fmt.Println(key)
		}
		time.Sleep(20 * time.Millisecond)
	}
}
