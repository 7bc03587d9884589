// franz-go as a member of a share group.
//
//	worker BOOTSTRAP GROUP TOPIC    workers.rs describes the jobs and the output
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func handle(job *kgo.Record) kgo.AckStatus {
	count, kind := job.DeliveryCount(), string(job.Value)
	fmt.Println("got", string(job.Key), count)
	switch {
	case kind == "hang" && count == 1:
		time.Sleep(time.Hour)
	case kind == "retry" && count == 1:
		return kgo.AckRelease
	case kind == "reject":
		return kgo.AckReject
	}
	return kgo.AckAccept
}

func main() {
	var failed atomic.Bool
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.ShareGroup(os.Args[2]),
		kgo.ConsumeTopics(os.Args[3]),
		kgo.FetchMaxWait(200*time.Millisecond),
		kgo.MetadataMinAge(200*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 200 * time.Millisecond }),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			if !results.Ok() {
				failed.Store(true)
				log.Print(results.Error())
			}
		}),
	)
	if err != nil {
		log.Fatal(err)
	}
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(topic string, partition int32, err error) { log.Print(topic, partition, err) })
		var accepted []string
		fetches.EachRecord(func(job *kgo.Record) {
			status := handle(job)
			job.Ack(status)
			if status == kgo.AckAccept {
				accepted = append(accepted, string(job.Key))
			}
		})
		if client.FlushAcks(context.Background()) == nil && !failed.Swap(false) {
			for _, key := range accepted {
				fmt.Println("confirmed", key)
			}
		}
	}
}
