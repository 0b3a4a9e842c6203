// Command telegraf runs one collection of Telegraf's redis and redis_sentinel inputs, and prints the metrics.
// Its arguments are the addresses of a Redis port and a Sentinel port. It exits with 1 if an input reports an error.
package main

import (
	"fmt"
	"log"
	"os"
	"time"

	"github.com/influxdata/telegraf"
	"github.com/influxdata/telegraf/plugins/inputs/redis"
	"github.com/influxdata/telegraf/plugins/inputs/redis_sentinel"
)

// printer implements the methods of telegraf.Accumulator that the two inputs use.
type printer struct {
	telegraf.Accumulator
	failed bool
}

func (p *printer) AddFields(measurement string, fields map[string]any, tags map[string]string, _ ...time.Time) {
	fmt.Println(measurement, tags, fields)
}

func (p *printer) AddError(err error) {
	if err != nil {
		log.Print(err)
		p.failed = true
	}
}

func main() {
	var p printer
	for _, input := range []interface {
		telegraf.Initializer
		telegraf.Input
	}{
		&redis.Redis{Servers: []string{"tcp://" + os.Args[1]}},
		&redis_sentinel.RedisSentinel{Servers: []string{"tcp://" + os.Args[2]}},
	} {
		if err := input.Init(); err != nil {
			log.Fatal(err)
		}
		p.AddError(input.Gather(&p))
	}
	if p.failed {
		os.Exit(1)
	}
}
