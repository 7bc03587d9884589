"""The brokers that can be measured. Each is a `base.Cluster`."""
