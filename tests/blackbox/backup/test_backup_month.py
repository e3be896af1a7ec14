"""Each ordinary way to back up lives through a month: how far back do its backups reach, and when is there an alarm?

Each test compares its figures at once, so that a run on another release prints them all."""
import pytest
from backup_kit import Timeline, append

pytestmark = [pytest.mark.no_engine, pytest.mark.costly]
HOUR = 1 / 24


class Month(Timeline):
    def live(self, work):
        """Calls `work` for each day. Returns the days that end with a problem, or have one before that work."""
        alarms = []
        for day in range(30):
            self.clock.set(day)
            append(self.server, f"day{day}")
            before = self.problems(day) if self.is_awake_at_night else set()
            work(day)
            if before or self.problems(day + 0.999):
                alarms.append(day)
        return alarms

    def noticed(self, other=None):
        """Then the job dies. Returns the days from the month's end to the alarm, while `other` gets its backups."""
        for day in range(30, 50):
            if other:
                self.backup(day + 2 * HOUR, other)
            if self.problems(day + 0.999):
                return day - 29
        return None

    def reach(self, place):
        """The number of backups, and of the days that they are from."""
        days = self.days(place)
        return len(days), len({int(day) for day in days})

    is_awake_at_night = True


@pytest.fixture
def month(make_server, workdir):
    return Month(make_server, workdir)


@pytest.fixture
def place(workdir):
    return workdir / "backups"


def test_nightly_by_cron(month, place):
    alarms = month.live(lambda day: month.backup(day + 2 * HOUR, place))
    assert (alarms, month.reach(place), month.noticed()) == ([], (7, 7), 2)


def test_nightly_into_folders_named_by_date(month, workdir):
    def night(day):
        absent = day == 10
        month.backup(day + 2 * HOUR, workdir / ("absent/.." * absent) / f"2031-01-{day + 1:02}", code=int(absent))

    assert (month.live(night), month.noticed()) == ([10, 11], 2)


def test_a_second_nightly_job_that_dies(month, place, workdir):
    alarms = month.live(lambda day: [month.backup(day + 2 * HOUR, to) for to in (place, workdir / "second")])
    assert (alarms, month.noticed(other=place)) == ([], 2)


def test_every_five_minutes(month, place):
    """Of a day's 288 runs, it makes the first and the last eight."""
    def day_of_runs(day):
        assert all(month.wake(day + minute / 1440, place, "5m") for minute in [5, *range(1390, 1436, 6)])

    month.is_awake_at_night = False
    assert (month.live(day_of_runs), month.reach(place), month.noticed()) == ([], (13, 7), 1)


def test_weekly_by_cron(month, place):
    """Until its second run, nothing says that the job is not a nightly one. One more backup is made by hand."""
    def week(day):
        if day % 7 == 0 or day == 15:
            month.backup(day + 2 * HOUR, place)

    assert (month.live(week), month.reach(place), month.noticed()) == ([2, 3, 4, 5, 6, 7], (6, 6), 13)


def test_by_hand_before_an_upgrade(month, place, workdir):
    """Once into a directory of its own, and once many times into the regular one, after a mistake."""
    def day_of_work(day):
        month.backup(day + 2 * HOUR, place)
        for attempt in range({10: 2, 29: 8}.get(day, 0)):
            month.backup(day + 0.5 + attempt / 100, workdir / "before-upgrade" if day == 10 else place)

    assert (month.live(day_of_work), month.reach(place), month.noticed()) == ([], (13, 7), 2)


def test_two_rotated_disks_at_one_mount_point(month, place, workdir):
    """They are exchanged each week, and the schedule runs twice a day."""
    def day_of_runs(day):
        if day % 7 == 0 and day > 0:
            place.rename(workdir / "drawer.new")
            (workdir / "drawer").rename(place)
            (workdir / "drawer.new").rename(workdir / "drawer")
        assert month.wake(day + 0.1, place, "11h") and month.wake(day + 0.6, place, "11h")

    month.is_awake_at_night = False
    (workdir / "drawer").mkdir()
    alarms = month.live(day_of_runs)
    assert (alarms, month.reach(place), month.reach(workdir / "drawer"), month.noticed()) == ([], (10, 7), (10, 7), 1)


def test_a_laptop_that_sleeps(month, place):
    """It is awake for eight hours on workdays, and not at all for two weeks. The status is read while it is awake."""
    alarms = []
    for day in (day for day in range(30) if day % 7 < 5 and not 14 <= day < 28):
        for hour in range(8):
            assert month.wake(day + (9 + 1.01 * hour) * HOUR, place, "1h")
            alarms += [day] * len(month.problems(day + (9.9 + 1.01 * hour) * HOUR))
    assert (alarms, month.reach(place)) == ([], (13, 7))
