"""The synchronous client: its public classes, and I/O with sockets and threads."""
