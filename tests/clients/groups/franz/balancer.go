//go:build !debian

package main

import "github.com/twmb/franz-go/pkg/kgo"

func balancer(protocol string) []kgo.Opt {
	if protocol == "consumer" {
		return []kgo.Opt{kgo.ServerSideBalancer()}
	}
	return nil
}
