"""The client for asyncio: its public classes, and I/O with streams and tasks."""
