"""Runs generated inputs for a while: python -m tests.e2e.inputs [--seconds 3600] [--seed 1]"""

import time

import click

from tests.e2e.inputs import machine


@click.command()
@click.option("--seconds", default=600, help="Start no further seed after this long.")
@click.option("--seed", default=1, help="The first seed.")
def main(seconds, seed):
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        click.echo(f"seed {seed}")
        machine.run(seed, examples=4, steps=25)
        seed += 1
    click.echo("no failure")


main()
