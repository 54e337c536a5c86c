"""What the handlers of all APIs share: requests, routes, password checks and accounting."""
