"""Runs a server that logs when a member's state leaves the memory."""

import runpy

from vard_http._statemachine import ServerMachine

if __name__ == "__main__":
    ServerMachine.__del__ = lambda _: print("a state machine was freed", flush=True)
    runpy.run_module("vard_http", run_name="__main__")
