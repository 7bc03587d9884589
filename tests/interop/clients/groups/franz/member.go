// franz-go as a member of a group, until SIGTERM.
//
//	member BOOTSTRAP GROUP TOPIC SETTING=VALUE...    what it prints stands in members.rs
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"sort"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func say(words ...any) {
	line := fmt.Sprintln(append([]any{time.Now().UnixMilli()}, words...)...)
	os.Stdout.WriteString(line)
}

func told(word string) func(context.Context, *kgo.Client, map[string][]int32) {
	return func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
		words := []any{word}
		for _, partitions := range topics {
			sort.Slice(partitions, func(a, b int) bool { return partitions[a] < partitions[b] })
			for _, partition := range partitions {
				words = append(words, partition)
			}
		}
		say(words...)
	}
}

// What fails is committed later, or handled again by the next owner.
func committed(_ *kgo.Client, request *kmsg.OffsetCommitRequest, response *kmsg.OffsetCommitResponse, err error) {
	if err != nil {
		say("failed", err)
		return
	}
	offsets := map[int32]int64{}
	for _, topic := range request.Topics {
		for _, partition := range topic.Partitions {
			offsets[partition.Partition] = partition.Offset
		}
	}
	for _, topic := range response.Topics {
		for _, partition := range topic.Partitions {
			if partition.ErrorCode == 0 {
				say("committed", partition.Partition, offsets[partition.Partition])
			} else {
				say("failed", "error code", partition.ErrorCode)
			}
		}
	}
}

func main() {
	bootstrap, group, topic := os.Args[1], os.Args[2], os.Args[3]
	settings := map[string]string{}
	for _, setting := range os.Args[4:] {
		name, value, _ := strings.Cut(setting, "=")
		settings[name] = value
	}
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(bootstrap, ",")...),
		kgo.ConsumerGroup(group),
		kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.DisableAutoCommit(),
		kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(told("assigned")),
		kgo.OnPartitionsRevoked(told("revoked")),
		kgo.OnPartitionsLost(told("lost")),
	}
	times := map[string]func(time.Duration) kgo.Opt{
		"session_timeout_ms":    func(d time.Duration) kgo.Opt { return kgo.SessionTimeout(d) },
		"heartbeat_interval_ms": func(d time.Duration) kgo.Opt { return kgo.HeartbeatInterval(d) },
		"fetch_max_wait_ms":     func(d time.Duration) kgo.Opt { return kgo.FetchMaxWait(d) },
	}
	for name, option := range times {
		if ms, err := strconv.Atoi(settings[name]); err == nil {
			options = append(options, option(time.Duration(ms)*time.Millisecond))
		}
	}
	if settings["group_protocol"] == "consumer" {
		options = append(options, kgo.ServerSideBalancer())
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	for ctx.Err() == nil {
		// Bounded, so that a failed commit is repeated without new records.
		polling, polled := context.WithTimeout(ctx, time.Second)
		fetches := client.PollFetches(polling)
		polled()
		fetches.EachRecord(func(record *kgo.Record) {
			say("handled", record.Partition, record.Offset, strings.Split(string(record.Value), " ")[2])
		})
		limited, done := context.WithTimeout(ctx, 10*time.Second)
		client.CommitOffsetsSync(limited, client.UncommittedOffsets(), committed)
		done()
		client.AllowRebalance()
	}
	client.CloseAllowingRebalance()
}
