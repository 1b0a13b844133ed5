"""The `lychgate` command checks the specification, tests backends, teaches and helps operators.

    cli, ui      find the command that was asked for, and print for people
    check/       is for people who run and change models; tlc/ runs TLC
    conform/, crash   are for authors of backends, and of any program that writes files
    page/, play/ show crashes to people, with the help of simulator/ and litmus/
    operate/     is for operators of a store

The engine and the conformance suite import nothing from here.
"""
