"use strict";
// The verdict at the top. The node has judged the cluster, and this file only reads its assessment.

const BROKEN = "broken", WARNING = "warning", FINE = "fine";
/** Findings that get a line of their own. */
const FINDINGS = 8;

/** All notes of a node or VIP. */
const notesOf = it => [it.note, ...it.moreNotes ?? []].filter(Boolean);
const noteOf = (it, reason) => notesOf(it).some(note => note.reason === reason);

/** Whether the node cannot know what its peers serve. */
const withoutMajority = status => status.assessment?.findings.some(it => ["NoQuorum", "ServedAlone"].includes(it.reason));

/** The word for the owner of a VIP that has none, as far as the node can know. */
const noOwner = status => withoutMajority(status) ? "unknown" : NOBODY;

/** `level`, `sentence`, and `lines` with the causes and the next step. */
function verdictOf({ assessment }) {
  if (!assessment) return { level: WARNING, sentence: "The node runs another version now. Reload this page.", lines: [] };
  const { grade, headline, findings, next } = assessment;
  const lines = findings.slice(0, FINDINGS).map(finding => short(finding.message));
  if (findings.length > FINDINGS) lines.push(`rendezvip status --verbose shows ${count(findings.length - FINDINGS, "more finding")}.`);
  if (next) lines.push(`Next: ${next}.`);
  return { level: { ok: FINE, warning: WARNING }[grade] ?? BROKEN, sentence: headline, lines };
}
