package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	servers := os.Getenv("KAFKA_BOOTSTRAP_SERVERS")
	if servers == "" {
		servers = "127.0.0.1:9092"
	}
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(servers, ",")...),
		kgo.ConsumerGroup("kitchen"),
		kgo.ConsumeTopics("purchases"),
		kgo.AutoCommitMarks(), // commit only what MarkCommitRecords has marked as done
	)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close() // commits, and leaves the group

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	for {
		fetches := client.PollFetches(ctx)
		if ctx.Err() != nil {
			return
		}
		for _, failure := range fetches.Errors() {
			log.Print(failure.Err)
		}
		for _, record := range fetches.Records() {
			fmt.Printf("%s ordered %s\n", record.Key, record.Value)
			client.MarkCommitRecords(record)
		}
	}
}
