"""Writes and reads through the Kafka protocol, for `loads` and `summary`.

`rows` has the loads, `systems` what they are run on, `trial` one run of one on the other, and `plan` their order.
"""
