"""Steps on the data of release 0.8.0."""
import upgrade_support as support
from conftest import batch, event, tallyman

HERE = "/proc/self/cwd"
PROXIES = ("caddy", "nginx")


def append_orders(server, name):
    """The webhook is limited to `invoices` and `payments`."""
    for source in "payroll", "invoices", "payments":
        response = support.send(server, "POST", "/v1/events", batch(name, event(stream="orders"), source=source))
        assert response.status == 200, response.body


def run_setup(directory, proxy):
    """Runs `tallyman setup` on the files in the directory, and returns the text of the settings and the site."""
    for name in "cert.pem", "key.pem":
        (directory / name).touch()
    result = tallyman("setup", "--public-url", "https://tally.example", "--proxy", proxy, "--proxy-config", "site",
                      "--config", f"{HERE}/tallyman.json", "--certificate", f"{HERE}/cert.pem",
                      "--certificate-key", f"{HERE}/key.pem", executable=support.PROGRAM, cwd=directory)
    assert result.returncode == 0, result.stderr
    return {name: (directory / name).read_text() for name in ("tallyman.json", "site")}
