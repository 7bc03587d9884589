// The client of `tests/bench/peers/run queues`: franz-go fills a topic, drains it with a share group, or times deliveries.
//
// With a group, it prints "start" and "end" around its measurement, and then one JSON object.
package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	recordBytes = 100
	retryPause  = 100 * time.Millisecond
)

var (
	bootstrap = flag.String("bootstrap", "", "HOST:PORT,...")
	topic     = flag.String("topic", "", "the topic")
	group     = flag.String("group", "", "the share group; without one, the topic is filled")
	records   = flag.Int64("records", 0, "records to write, or that the topic holds")
	members   = flag.Int("members", 1, "members of the group")
	rate      = flag.Int("rate", 0, "write this many records a second, and measure their delivery")
	limit     = flag.Duration("time", time.Hour, "how long to measure at most")
	delay     = flag.Duration("delay", 0, "records are due this much later, and their delivery is timed from then")
	spread    = flag.Duration("spread", 0, "their times are spread over this span, out of order")
	every     = flag.Int64("every", 1, "delay only one record in so many")

	failedAcks atomic.Int64
)

func connect(options ...kgo.Opt) *kgo.Client {
	// By default, the client's own pauses would make up most of a failover: up to 5 s between two looks at the metadata.
	options = append(options, kgo.MetadataMinAge(retryPause), kgo.RetryBackoffFn(func(int) time.Duration { return retryPause }))
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(strings.Split(*bootstrap, ",")...))...)
	if err != nil {
		log.Fatal(err)
	}
	return client
}

// write sends records that start with their time, in batches of the Java producer's default size.
func write(count int64, perSecond int) {
	client := connect(kgo.DefaultProduceTopic(*topic), kgo.ProducerBatchMaxBytes(16384), kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	begun := time.Now()
	for sent := range count {
		if perSecond > 0 {
			time.Sleep(time.Until(begun.Add(time.Duration(sent) * time.Second / time.Duration(perSecond))))
		}
		value := make([]byte, recordBytes)
		record, due := kgo.SliceRecord(value), time.Now()
		if *delay > 0 && sent%*every == 0 {
			due = due.Add(*delay + *spread/time.Duration(count)*time.Duration(sent*7919%count)).Truncate(time.Millisecond)
			record.Key = strconv.AppendInt(nil, begun.UnixNano()+sent, 36)
			record.Headers = []kgo.RecordHeader{{Key: "purlin-deliver-at", Value: strconv.AppendInt(nil, due.UnixMilli(), 10)}}
		}
		binary.BigEndian.PutUint64(value, uint64(due.UnixNano()))
		client.Produce(context.Background(), record, func(_ *kgo.Record, err error) {
			if err != nil {
				log.Fatal(err)
			}
		})
	}
	if err := client.Flush(context.Background()); err != nil {
		log.Fatal(err)
	}
}

// join returns once every member has partitions.
func join() (clients []*kgo.Client) {
	for range *members {
		clients = append(clients, connect(kgo.ShareGroup(*group), kgo.ConsumeTopics(*topic),
			kgo.FetchMaxWait(100*time.Millisecond),
			kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
				if !results.Ok() {
					failedAcks.Add(1)
					log.Print(results.Error())
				}
			})))
	}
	request := kmsg.NewPtrShareGroupDescribeRequest()
	request.GroupIDs = []string{*group}
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		response, err := request.RequestWith(context.Background(), clients[0])
		if err != nil || len(response.Groups) != 1 {
			continue
		}
		assigned := 0
		for _, member := range response.Groups[0].Members {
			assigned += min(1, len(member.Assignment.TopicPartitions))
		}
		if assigned == *members {
			// For the heartbeats that complete the assignment, and the first fetches.
			time.Sleep(500 * time.Millisecond)
			return clients
		}
	}
	log.Fatal("not every member got partitions within a minute")
	return nil
}

func main() {
	flag.Parse()
	if *group == "" {
		write(*records, 0)
		return
	}
	clients := join()
	if *rate > 0 {
		*records = int64(float64(*rate) * limit.Seconds())
		// The last records get time to arrive.
		*limit += 30 * time.Second
		go write(*records, *rate)
	} else if *delay > 0 {
		write(*records, 0)
	}
	fmt.Println("start")
	begun := time.Now()
	running, stop := context.WithTimeout(context.Background(), *limit)
	defer stop()
	var accepted, redelivered atomic.Int64
	delays := make([][]time.Duration, len(clients))
	// With key order, a job that was in flight during a failover waits for its lock.
	latestRepeat := make([]time.Duration, len(clients))
	var working sync.WaitGroup
	for number, client := range clients {
		working.Go(func() {
			for running.Err() == nil {
				fetches, now, first := client.PollFetches(running), time.Now().UnixNano(), int64(0)
				fetches.EachRecord(func(record *kgo.Record) {
					late := time.Duration(now - int64(binary.BigEndian.Uint64(record.Value)))
					if record.DeliveryCount() > 1 {
						redelivered.Add(1)
						latestRepeat[number] = max(latestRepeat[number], late)
						return
					}
					first++
					if *rate > 0 || *delay > 0 {
						delays[number] = append(delays[number], late)
					}
				})
				client.MarkAcks(kgo.AckAccept)
				if accepted.Add(first) >= *records {
					stop()
				}
			}
			if err := client.FlushAcks(context.Background()); err != nil {
				log.Fatal(err)
			}
		})
	}
	working.Wait()
	fmt.Println("end")
	outcome := map[string]any{"accepted": accepted.Load(), "seconds": time.Since(begun).Seconds(),
		"redelivered": redelivered.Load(), "failed_acks": failedAcks.Load(), "wanted": *records}
	if all := slices.Sorted(slices.Values(slices.Concat(delays...))); len(all) > 0 {
		outcome["delivery_p99_ms"] = all[len(all)*99/100].Seconds() * 1000
		outcome["delivery_min_ms"], outcome["delivery_max_ms"] = all[0].Seconds()*1000, all[len(all)-1].Seconds()*1000
		outcome["redelivery_max_ms"] = slices.Max(latestRepeat).Seconds() * 1000
		if first := delays[0]; len(first) > 0 {
			outcome["last_quarter_max_ms"] = slices.Max(first[len(first)*3/4:]).Seconds() * 1000
		}
	}
	if err := json.NewEncoder(os.Stdout).Encode(outcome); err != nil {
		log.Fatal(err)
	}
	for _, client := range clients {
		working.Go(client.Close)
	}
	working.Wait()
}
