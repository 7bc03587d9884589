//go:build debian

package main

import "github.com/twmb/franz-go/pkg/kgo"

func balancer(string) []kgo.Opt { return nil }
