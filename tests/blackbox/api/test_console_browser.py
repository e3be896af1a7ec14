"""Runs tests/console: every view in Chromium, against a real server."""
import os
import shutil
import subprocess

import pytest

from capture_kit import environment
from conftest import BINARY, ROOT
from waiting import HANG_SECONDS

pytestmark = [pytest.mark.integration, pytest.mark.no_asan, pytest.mark.costly]


def run_in_chromium(workdir, script, **variables):
    browser = shutil.which(os.environ.get("CHROMIUM", "chromium-headless-shell"))
    assert browser, "install chromium-headless-shell, or name the program in CHROMIUM"
    subprocess.run([ROOT / "scripts/npm-install", "build/console", "tests/console"], check=True, timeout=HANG_SECONDS)
    env = {**os.environ, **environment(), "TALLYMAN": str(BINARY), "CHROMIUM": browser, "WORK": str(workdir),
           **variables}
    # timeout signals the whole process group, which includes the server.
    subprocess.run(["timeout", "1800", "node", "--test-reporter=spec", script],
                   cwd=ROOT / "build/console", env=env, check=True)


def test_the_console_in_chromium(workdir):
    run_in_chromium(workdir, "views.mjs")


def test_each_role_uses_its_first_page(workdir):
    run_in_chromium(workdir, "roles.mjs")


def test_reports_are_remembered_shared_and_usable_by_keyboard(workdir):
    subprocess.run([ROOT / "scripts/sdk"], check=True, timeout=HANG_SECONDS)
    run_in_chromium(workdir, "reports.mjs", POSTHOG_JS=str(ROOT / "build/posthog-js"))


def test_traffic_is_compared_and_explored(workdir):
    run_in_chromium(workdir, "traffic.mjs")


def test_goals_links_and_the_guides_recipes(workdir):
    run_in_chromium(workdir, "goals.mjs")


def test_typed_text_erasures_and_downloads_do_what_they_say(workdir):
    run_in_chromium(workdir, "forms.mjs")


def test_the_status_is_true_and_a_download_equals_its_screen(workdir):
    run_in_chromium(workdir, "status.mjs")


def test_the_upload_examples_work_as_printed(workdir):
    subprocess.run([ROOT / "scripts/npm-install", "build/upload-app", "examples/upload-app"], check=True,
                   timeout=HANG_SECONDS)
    run_in_chromium(workdir, "uploads.mjs", CLIENT_MODULES=str(ROOT / "build/upload-app/node_modules"))
