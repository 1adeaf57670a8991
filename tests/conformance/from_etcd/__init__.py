"""Tests of the move from etcd to Oarlock and back, with real servers."""
