// Package top implements the live terminal view of 'unkai top'.
//
// The view is built in three steps:
//
//  1. Poll reads a Sample. One node reports the node list, jobs, hot keys and history. Every
//     live node reports its own status; these requests run concurrently.
//  2. buildFrame turns two consecutive samples and a view into lines of text. Rates are the
//     differences between the samples' counters. The view holds what the keyboard controls: page,
//     sort column, selected node and scroll offset.
//  3. drawFrame puts the lines on the screen. Snapshot returns them as text instead.
//
// A frame never exceeds the terminal's size and never contains a control character, whatever the
// nodes report. Rates are unknown in the first frame, and for a node that restarted between the samples.
//
// Watch uses two goroutines and no locks. One polls, fails over to another node after an
// error, and sends the results on a channel. The caller's goroutine owns the screen and the view.
// A Sample does not change after Poll returns, so both may read it.
package top
