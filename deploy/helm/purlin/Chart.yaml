apiVersion: v2
name: purlin
description: A Kafka-compatible replicated log in one binary
type: application
version: 0.2.0
appVersion: "0.2.0"
kubeVersion: ">=1.25.0-0"
keywords: [kafka, log, streaming]
