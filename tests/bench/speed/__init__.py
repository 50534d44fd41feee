"""The speed table: Polder beside Valkey, Valkey Cluster, etcd and a synced copy, with each node's CPU and peak memory.

`table` lists the rows and runs them. `rates`, `failover`, `queues`, `move` and `growth` measure them, on the systems of
`deployments`, with the clients of `clients`. `meter` reads CPU and memory, and `report` judges and formats.
"""
