"""When a survey stops waiting for the slower members."""

import asyncio
import ssl

import pytest

from vard_http._rejoin import survey
from vard_http._rejoin.report import Query, Report


@pytest.mark.parametrize("confirm", [False, True])
async def test_only_a_confirmed_leader_ends_the_wait_for_a_former_one(monkeypatch, confirm):
    async def ask(client, url, query):
        if url == "present":
            return Report("1", False, is_leader=True, is_confirmed=query.confirm)
        for _ in range(100):
            await asyncio.sleep(0)
        return Report("1", False)

    monkeypatch.setattr(survey, "_ask", ask)
    members = [["present"], ["former"]]
    reports = await survey.survey(members, Query(confirm), 60, ssl.create_default_context)
    assert isinstance(reports["former"], Report) != confirm
