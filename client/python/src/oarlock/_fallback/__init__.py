"""Queues, jobs, registrations, departures and leaders for clusters below release level 6, built on older calls.

The client uses these modules only where `Call.needs_fallback` is true. They write the same keys as the server does.
"""
