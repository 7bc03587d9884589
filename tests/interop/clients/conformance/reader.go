// franz-go as a reader. It is built with the module in ../groups/franz.
//
//	reader BOOTSTRAP TOPIC COUNT [RACK]    the first COUNT records, as lines "offset TAB value"
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	count, err := strconv.Atoi(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	rack := ""
	if len(os.Args) > 4 {
		rack = os.Args[4]
	}
	client, err := kgo.NewClient(
		kgo.SeedBrokers(os.Args[1]),
		kgo.ConsumeTopics(os.Args[2]),
		kgo.Rack(rack),
		kgo.MetadataMinAge(200*time.Millisecond),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	for count > 0 {
		fetches := client.PollFetches(context.Background())
		if err := fetches.Err(); err != nil {
			log.Fatal(err)
		}
		fetches.EachRecord(func(record *kgo.Record) {
			fmt.Printf("%d\t%s\n", record.Offset, record.Value)
			count--
		})
	}
}
