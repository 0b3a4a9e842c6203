// Usage: database HOST PORT. See e2e/redis/database_test.go.
package main

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
)

func main() {
	logging.Disable()
	client := redis.NewClient(&redis.Options{Addr: net.JoinHostPort(os.Args[1], os.Args[2]), DB: 1})
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 8<<20)
	for lines.Scan() {
		line, times := lines.Text(), 1
		if line == "burst" {
			line, times = "set burst 1", 300
		}
		var err error
		for range times {
			err = run(client, strings.Split(line, "; "))
		}
		if err != nil {
			fmt.Println("error", err)
		} else {
			fmt.Println("ok")
		}
	}
}

func run(client *redis.Client, commands []string) error {
	ctx := context.Background()
	if len(commands) == 1 {
		return client.Do(ctx, split(commands[0])...).Err()
	}
	transaction := client.TxPipeline()
	for _, command := range commands {
		transaction.Do(ctx, split(command)...)
	}
	_, err := transaction.Exec(ctx)
	return err
}

func split(command string) (args []any) {
	for word := range strings.FieldsSeq(command) {
		args = append(args, word)
	}
	return args
}
