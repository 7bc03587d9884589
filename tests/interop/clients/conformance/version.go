// The version of Kafka that franz-go takes a broker for. It is built with the module in ../groups/franz.
//
//	version BOOTSTRAP    prints the guess
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

func main() {
	client, err := kgo.NewClient(kgo.SeedBrokers(os.Args[1]))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	request := kmsg.NewPtrApiVersionsRequest()
	request.ClientSoftwareName = "version"
	request.ClientSoftwareVersion = "1"
	response, err := request.RequestWith(context.Background(), client)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(kversion.FromApiVersionsResponse(response).VersionGuess())
}
