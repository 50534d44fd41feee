"""The cluster, load, faults and measurements of test_soak.py."""
