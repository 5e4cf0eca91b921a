//! The HTTP port: metrics, health checks, the dashboard and a JSON interface.
