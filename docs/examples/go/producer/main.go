package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	servers := os.Getenv("KAFKA_BOOTSTRAP_SERVERS")
	if servers == "" {
		servers = "127.0.0.1:9092"
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(servers, ",")...), kgo.DefaultProduceTopic("purchases"))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	results := client.ProduceSync(ctx,
		kgo.KeyStringRecord("table-1", "tea"),
		kgo.KeyStringRecord("table-2", "coffee"),
		kgo.KeyStringRecord("table-1", "cake"),
	)
	for _, result := range results {
		if result.Err != nil {
			log.Fatal(result.Err)
		}
		fmt.Printf("stored in partition %d at offset %d\n", result.Record.Partition, result.Record.Offset)
	}
}
