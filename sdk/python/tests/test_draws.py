"""Exports with several pages. The conformance suite covers the verification."""

import hashlib
import unittest

from support import Script, ok

from holdfast import DrawVerificationError, NotExecutedError, verify_draw


def draw_of(seed_byte, scores, winners=()):
    """Returns a draw whose entries have these scores. `winners` has the scores that have won."""
    seed = bytes([seed_byte] * 32)
    digest = hashlib.sha256(seed).digest()
    draw = {"state": "drawn", "seed": seed.hex(), "commitment": digest.hex(), "entries": []}
    for i, score in enumerate(scores):
        result = "won" if score in winners else "entered"
        entry = {"id": f"h{i}", "qty": 1, "score": score, "wave": "", "result": result}
        draw["entries"].append(entry)
        digest = hashlib.sha256(digest + f"h{i},1,{score},,".encode()).digest()
    return {**draw, "digest": digest.hex(), "public_value": ""}


class Pages(Script):
    """A node with one entry per page. Each request sees the next draw, and the last is repeated."""

    async def exchange(self, node, build, attempt):
        draw = await super().exchange(node, build, attempt)
        i = int(self.requests[-1].url.params.get("cursor", 0))
        more = {"next_cursor": str(i + 1)} if i + 1 < len(draw["entries"]) else {}
        return ok({**draw, "entries": [draw["entries"][i]], **more})


def export(*draws):
    return Pages(*draws).client.draws.export("lamp")


UNFAIR = draw_of(1, [2, 1], winners=[1])


class DrawTest(unittest.TestCase):
    def test_export_verifies_although_an_entry_wins_with_every_request(self):
        scores = [-2, -7, -3, -8, -11, -12]
        draw = export(*(draw_of(1, scores, range(-n, 0)) for n in range(1, 13)))
        self.assertEqual(draw, draw_of(1, scores, [-2, -3]))
        self.assertEqual(len(verify_draw(draw)), len(scores))

    def test_export_keeps_an_entry_that_was_passed_over(self):
        self.assertEqual(export(UNFAIR), UNFAIR)
        self.assertRaises(DrawVerificationError, verify_draw, UNFAIR)

    def test_export_notices_a_change_between_its_pages(self):
        drawn, other = draw_of(1, [2, 1]), draw_of(2, [2, 1])
        sealed = {**drawn, "state": "sealed", "seed": None, "public_value": None}
        self.assertEqual(export(sealed, drawn), drawn)
        for name, draws in {
            "a new SKU": [drawn, other],
            "a new SKU after a sealed page": [sealed, other],
            "a new SKU at the second read": [UNFAIR, UNFAIR, other],
            "a restore": [drawn, sealed],
            "a restore and another value": [drawn, {**drawn, "public_value": "7"}],
        }.items():
            with self.subTest(name):
                with self.assertRaises(NotExecutedError) as caught:
                    export(*draws)
                self.assertEqual(caught.exception.code, "draw_changed")

    def test_verification_of_anything_but_a_draw_fails_with_its_error(self):
        for value in [None, "{}", [], {}, {**UNFAIR, "entries": [None]}, {**UNFAIR, "seed": 1}]:
            self.assertRaises(DrawVerificationError, verify_draw, value)
