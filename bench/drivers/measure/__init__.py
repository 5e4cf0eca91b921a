"""Shared by the measuring scripts: starts servers, loads them, and formats the results. Uses only the standard library."""
