"""Tests the lists of steps: their choice, their text, and their shortening."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import TestCase

import plan
from campaign import pairs, shorten


def tried_by(lines):
    rounds = plan.to_text(lines[1:]).split("settle\n")[:-1]
    return set().union(*(pairs([line.split()[0] for line in it.splitlines()]) for it in rounds))


class Lists(TestCase):
    def test_a_seed_decides_its_list_which_survives_as_text(self):
        lines = plan.generate(4, rounds=3, has_release=True)
        self.assertEqual(lines, plan.generate(4, rounds=3, has_release=True))
        self.assertNotEqual(lines[1:], plan.generate(8, rounds=3, has_release=True)[1:])
        self.assertEqual(plan.parse(plan.to_text(lines)), lines)

    def test_a_wrong_line_is_refused_with_its_number(self):
        for line in "explode plain 1 +0", "lose_disk nobody 1 +0", "settle twice":
            with self.assertRaisesRegex(ValueError, "line 2 is no step"):
                plan.parse(f"site 1\n{line}")
        with self.assertRaisesRegex(ValueError, "first line"):
            plan.parse("settle")

    def test_the_stored_lists_are_valid_and_judged(self):
        for file in Path(__file__).with_name("lists").iterdir():
            self.assertIn(["settle"], plan.parse(file.read_text()), file.name)

    def test_a_campaign_prefers_new_pairs(self):
        guided, blind = set(), set()
        for seed in range(30):
            guided |= tried_by(plan.generate(seed, 5, guided))
            blind |= tried_by(plan.generate(seed, 5))
        self.assertGreater(len(guided), 1.1 * len(blind))

    def test_shortening_keeps_only_the_steps_of_the_failure(self):
        lines = ["site", *range(30), "settle"]
        with ThreadPoolExecutor(2) as pool:
            shortest = shorten(lines, lambda it: {3, 17, 18} <= set(it), pool)
        self.assertEqual(shortest, ["site", 3, 17, 18, "settle"])
