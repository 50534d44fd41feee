"""The speed table: Polder beside Valkey, Valkey Cluster, etcd and a synced copy, with each node's CPU and peak memory.

`table` lists the rows. `rates`, `failover`, `queues`, `move` and `growth` measure them, `bulk` loads their keys, and
`report` judges and formats.
"""
